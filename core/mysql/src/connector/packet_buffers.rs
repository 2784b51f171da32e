//! Bounds the memory that mysql_async retains between packets.
//!
//! The driver rotates 128 buffers through all connections of a process, and each keeps the size of
//! its largest packet, up to 4 MiB. Occasional large statements would therefore make a worker grow
//! for days, towards 512 MiB.

/// The driver has no setting other than this environment variable. An ordinary rows event of 8 KiB
/// still fits.
const SETTING: &[u8] = b"MYSQL_ASYNC_BUFFER_SIZE_CAP=16384";

/// Limits each idle buffer to 16 KiB, unless the environment has its own limit. Packets can still
/// have any size.
///
/// This changes the environment, so call it at the start of `main`, before any thread exists.
pub fn limit() {
    let _cannot_fail = dotenvy::from_read(SETTING);
}
