//! Compiles `proto/*.proto` without an installed `protoc` and keeps the descriptors for printing
//! messages as JSON.

use std::{env, error::Error, fs, path::PathBuf};

use prost::Message;

fn main() -> Result<(), Box<dyn Error>> {
    let folder = PathBuf::from(env::var("CARGO_MANIFEST_DIR")?).join("proto");
    println!("cargo:rerun-if-changed={}", folder.display());

    let mut files: Vec<PathBuf> = fs::read_dir(&folder)?
        .filter_map(|entry| entry.ok().map(|e| e.path()))
        .filter(|path| path.extension().is_some_and(|e| e == "proto"))
        .collect();
    files.sort();

    let descriptors = protox::compile(&files, [&folder])?;
    let out = PathBuf::from(env::var("OUT_DIR")?);

    // Removes all files of earlier builds: those of packages that do not exist any more, and hard
    // links shared with another folder.
    for entry in fs::read_dir(&out)? {
        fs::remove_file(entry?.path())?;
    }

    fs::write(out.join("commented-descriptors.bin"), descriptors.encode_to_vec())?;

    // Each run of dmctl decodes the descriptors, and the comments are most of their size.
    let mut bare = descriptors.clone();
    for file in &mut bare.file {
        file.source_code_info = None;
    }
    fs::write(out.join("descriptors.bin"), bare.encode_to_vec())?;

    tonic_prost_build::configure().build_transport(true).bytes(".").compile_fds(descriptors)?;

    Ok(())
}
