// Preloaded into a master or a worker to break its disk and its routes; see faults.rs.
//
// DM_FAULTS names a folder. Its symbolic links `disk` and `port-N` point to the name of a fault,
// because a link is replaced atomically and read with one system call. This is C because the
// workspace forbids unsafe Rust.

#define _GNU_SOURCE
#include <dirent.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

enum { POLL_US = 20000, MTU = 1400 };

typedef struct { char text[32]; } Setting;

static int folder = -1;
// Cached, because every write asks for it.
static atomic_int is_full;

static Setting setting(const char *name) {
    Setting found = {{0}};
    if (readlinkat(folder, name, found.text, sizeof found.text - 1) < 0) found.text[0] = 0;
    return found;
}

static int is(Setting found, const char *text) { return strcmp(found.text, text) == 0; }

static int fail(int error) {
    errno = error;
    return -1;
}

// Leaves the evidence that a call has met the disk's fault.
static void note_disk_hit(void) { mkdirat(folder, "disk-hit", 0755); }

static int sync_file(long call, int fd) {
    Setting disk = setting("disk");
    if (!is(disk, "") && !is(disk, "healthy") && !is(disk, "full")) note_disk_hit();

    for (; is(disk, "hanging"); disk = setting("disk")) usleep(POLL_US);
    if (is(disk, "failing")) return fail(EIO);

    int delay_ms = atoi(disk.text);
    if (delay_ms > 0) usleep(delay_ms * 1000u);
    return syscall(call, fd);
}

int fsync(int fd) { return sync_file(SYS_fsync, fd); }
int fdatasync(int fd) { return sync_file(SYS_fdatasync, fd); }

// Whether a write would extend a file on a full disk. The standard streams are on another disk.
static int lacks_space(int fd, off64_t offset, size_t size) {
    struct stat file;
    if (!is_full || fd <= STDERR_FILENO || fstat(fd, &file) || !S_ISREG(file.st_mode)) return 0;
    if (offset >= 0 && offset + (off64_t)size <= file.st_size) return 0;

    note_disk_hit();
    return 1;
}

ssize_t write(int fd, const void *data, size_t size) {
    return lacks_space(fd, -1, size) ? fail(ENOSPC) : syscall(SYS_write, fd, data, size);
}

ssize_t pwrite64(int fd, const void *data, size_t size, off64_t offset) {
    if (lacks_space(fd, offset, size)) return fail(ENOSPC);
    return syscall(SYS_pwrite64, fd, data, size, offset);
}

int statvfs(const char *path, struct statvfs *space) {
    int (*real)(const char *, struct statvfs *) = dlsym(RTLD_NEXT, "statvfs");
    int result = real(path, space);
    if (result == 0 && is_full) {
        note_disk_hit();
        space->f_bavail = space->f_bfree = 0;
    }
    return result;
}

static void note_route_hit(Setting route) {
    if (is(route, "refused") || is(route, "silent")) mkdirat(folder, "route-hit", 0755);
}

static Setting route_to(const struct sockaddr_in *peer) {
    char name[16];
    snprintf(name, sizeof name, "port-%d", ntohs(peer->sin_port));
    return setting(name);
}

// If only one end has a signature key (RFC 2385), the kernel drops the segments of both ends
// without an answer, including keepalives and FIN. A key of length 0 removes the key.
static void set_silent(int fd, const struct sockaddr_in *peer, int is_silent) {
    struct tcp_md5sig key = {.tcpm_keylen = is_silent};
    memcpy(&key.tcpm_addr, peer, sizeof *peer);

    if (setsockopt(fd, IPPROTO_TCP, TCP_MD5SIG, &key, sizeof key) && is_silent) {
        perror("cannot silence a connection with TCP_MD5SIG");
        abort();
    }
}

// The kernel drops the arriving packets that exceed the MTU, and each retransmission of them.
static void set_receive_limit(int fd, int is_limited) {
    struct sock_filter steps[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_LEN, 0),
        BPF_JUMP(BPF_JMP | BPF_JGT | BPF_K, MTU, 0, 1),
        BPF_STMT(BPF_RET | BPF_K, 0),
        BPF_STMT(BPF_RET | BPF_K, ~0u),
    };
    struct sock_fprog filter = {.len = sizeof steps / sizeof *steps, .filter = steps};

    int option = is_limited ? SO_ATTACH_FILTER : SO_DETACH_FILTER;
    if (setsockopt(fd, SOL_SOCKET, option, &filter, sizeof filter) && is_limited) {
        perror("cannot attach a filter to a connection");
        abort();
    }
}

int connect(int fd, __CONST_SOCKADDR_ARG address, socklen_t size) {
    const struct sockaddr_in *peer = address.__sockaddr_in__;
    if (peer->sin_family == AF_INET) {
        Setting route = route_to(peer);
        note_route_hit(route);
        if (is(route, "refused") || is(route, "refused-new")) return fail(ECONNREFUSED);
        if (is(route, "silent")) set_silent(fd, peer, 1);
        if (is(route, "large-received")) set_receive_limit(fd, 1);
    }
    return syscall(SYS_connect, fd, peer, size);
}

// Unlike getpeername, this also answers for a socket that is still connecting.
static int find_peer(int fd, struct sockaddr_in *peer) {
    socklen_t size = sizeof *peer;
    return getsockopt(fd, SOL_SOCKET, SO_PEERNAME, peer, &size) == 0 && peer->sin_family == AF_INET;
}

// Sent packets pass no filter. But nothing overtakes a lost segment, so from the first large one on
// the connection is as good as silent.
static void limit_sent(int fd, size_t size) {
    struct sockaddr_in peer;
    if (size > MTU && find_peer(fd, &peer) && is(route_to(&peer), "large-sent")) {
        set_silent(fd, &peer, 1);
    }
}

ssize_t send(int fd, const void *data, size_t size, int flags) {
    limit_sent(fd, size);
    return sendto(fd, data, size, flags, NULL, 0);
}

ssize_t writev(int fd, const struct iovec *parts, int n_parts) {
    size_t size = 0;
    for (int i = 0; i < n_parts; i++) size += parts[i].iov_len;

    limit_sent(fd, size);
    return syscall(SYS_writev, fd, parts, n_parts);
}

static void apply_route(int fd) {
    struct sockaddr_in peer;
    if (!find_peer(fd, &peer) || is(route_to(&peer), "")) return;

    // The program may close the descriptor and reuse its number at any time.
    int own = dup(fd);
    if (find_peer(own, &peer)) {
        Setting route = route_to(&peer);
        note_route_hit(route);
        set_silent(own, &peer, is(route, "silent"));
        set_receive_limit(own, is(route, "large-received"));

        // Connecting to no address resets both ends.
        struct sockaddr nowhere = {.sa_family = AF_UNSPEC};
        if (is(route, "refused")) syscall(SYS_connect, own, &nowhere, sizeof nowhere);
    }
    close(own);
}

static void *watch(void *unused) {
    Setting applied = {{0}};
    for (;; usleep(POLL_US)) {
        is_full = is(setting("disk"), "full");

        Setting version = setting("routes-version");
        DIR *fds = is(version, applied.text) ? NULL : opendir("/proc/self/fd");
        if (!fds) continue;

        for (struct dirent *fd; (fd = readdir(fds));) apply_route(atoi(fd->d_name));
        closedir(fds);
        applied = version;
    }
    return unused;
}

__attribute__((constructor)) static void start(void) {
    // Wrappers such as nsenter load the library too, and must keep a single thread.
    const char *path = getenv("DM_FAULTS");
    if (!path || strncmp(program_invocation_short_name, "dm-", 3)) return;

    folder = open(path, O_DIRECTORY | O_CLOEXEC);
    is_full = is(setting("disk"), "full");

    pthread_t watcher;
    if (folder < 0 || pthread_create(&watcher, NULL, watch, NULL)) abort();
}
