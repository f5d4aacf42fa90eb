//! Compiles the protobuf definitions of etcd's API, the log commands and the stored records,
//! without `protoc`.
fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = protox::compile(
        [
            "proto/rpc.proto",
            "proto/lock.proto",
            "proto/election.proto",
            "proto/command.proto",
            "proto/state.proto",
        ],
        ["proto"],
    )?;
    let out_dir = std::path::PathBuf::from(std::env::var("OUT_DIR")?);
    let descriptors = protox::prost::Message::encode_to_vec(&files);
    std::fs::write(out_dir.join("descriptors.bin"), descriptors)?;
    // Byte fields become slices of the input buffer, so values are not copied.
    tonic_prost_build::configure()
        .bytes(".")
        .codec_path("crate::codec::SmallBuffers")
        .compile_fds(files)?;
    println!("cargo:rerun-if-changed=proto");
    Ok(())
}
