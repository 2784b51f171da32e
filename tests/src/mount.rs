//! File systems of their own, for disks that fill and disks whose syncs fail.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};

/// A mounted memory file system. Dropping it unmounts it.
#[derive(Debug)]
pub struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Mounts one of `n_mib`.
    ///
    /// # Errors
    /// The folder cannot be created, or mounting is not permitted.
    pub fn mount(at: &Path, n_mib: u64) -> Result<Self> {
        fs::create_dir_all(at).with_context(|| format!("make {}", at.display()))?;
        let size = format!("size={n_mib}m");
        let mounted =
            Command::new("mount").args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(at).output();
        ensure!(mounted?.status.success(), "cannot mount a tmpfs at {}", at.display());
        Ok(Self(at.to_owned()))
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    fn filler(&self) -> PathBuf {
        self.0.join("filler")
    }

    /// Takes space until `n_mib` are free, or none is.
    ///
    /// # Errors
    /// The disk cannot be measured or written.
    pub fn fill_up_to(&self, n_mib: u64) -> Result<()> {
        let chunk = vec![0u8; 1 << 20];
        let mut file = OpenOptions::new()
            .create(true)
            .append(true)
            .open(self.filler())
            .context("make a filler")?;

        loop {
            let stat = nix::sys::statvfs::statvfs(&self.0).context("measure the disk")?;
            let free = stat.blocks_available() * stat.fragment_size();
            if free <= n_mib << 20 {
                return Ok(());
            }

            let n_bytes = usize::try_from((free - (n_mib << 20)).min(1 << 20)).unwrap_or(1 << 20);
            match file.write_all(&chunk[..n_bytes]) {
                Err(error) if error.kind() == io::ErrorKind::StorageFull => return Ok(()),
                done => done.context("fill the disk")?,
            }
        }
    }

    /// Gives the space back.
    ///
    /// # Errors
    /// The filler cannot be emptied.
    pub fn make_room(&self) -> Result<()> {
        File::create(self.filler()).context("empty the filler")?;
        Ok(())
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

/// A disk with room on which writes succeed and syncs fail, once it is told to: an ext4 image that
/// is larger than the memory file system it lies in. Dropping it unmounts both.
#[derive(Debug)]
pub struct FailingDisk {
    at: PathBuf,
    backing: SmallDisk,
}

impl FailingDisk {
    /// Of the image; what is written at once must fit into [`BACKING_MIB`].
    const IMAGE: &'static str = "1G";

    /// Mounts one.
    ///
    /// # Errors
    /// A folder cannot be created, or mounting is not permitted.
    pub fn mount(at: &Path) -> Result<Self> {
        let mut backing = at.as_os_str().to_owned();
        backing.push(".backing");
        let backing = SmallDisk::mount(Path::new(&backing), BACKING_MIB)?;
        fs::create_dir_all(at).with_context(|| format!("make {}", at.display()))?;

        let image = backing.path().join("image");
        let ran = |program: &str, args: &[&str], paths: &[&Path]| {
            Command::new(program)
                .args(args)
                .args(paths)
                .output()
                .is_ok_and(|output| output.status.success())
        };

        let mounted = ran("truncate", &["-s", Self::IMAGE], &[&image])
            && ran("mkfs.ext4", &["-q", "-F", "-m", "0", "-O", "^has_journal"], &[&image])
            && ran("mount", &["-o", "loop,noatime"], &[&image, at]);
        ensure!(mounted, "cannot mount an ext4 image at {}", at.display());

        Ok(Self { at: at.to_owned(), backing })
    }

    /// From now on what is written does not reach the disk, and syncs say so.
    ///
    /// # Errors
    /// See [`SmallDisk::fill_up_to`].
    pub fn fail(&self) -> Result<()> {
        self.backing.fill_up_to(0)
    }

    /// The disk is as good as new, but for what was lost.
    ///
    /// # Errors
    /// See [`SmallDisk::make_room`].
    pub fn mend(&self) -> Result<()> {
        self.backing.make_room()
    }
}

impl Drop for FailingDisk {
    fn drop(&mut self) {
        let _ = self.mend();
        let _ = Command::new("umount").arg("-l").arg(&self.at).status();
    }
}

/// Memory under a [`FailingDisk`].
const BACKING_MIB: u64 = 192;
