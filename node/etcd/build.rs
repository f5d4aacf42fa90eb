//! Compiles the protobuf definitions of etcd's API, the log commands and the stored records,
//! without `protoc`.
fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = protox::compile(
        [
            "proto/rpc.proto",
            "proto/command.proto",
            "proto/state.proto",
        ],
        ["proto"],
    )?;
    // Byte fields become slices of the input buffer, so values are not copied.
    tonic_prost_build::configure()
        .bytes(".")
        .codec_path("crate::codec::SmallBuffers")
        .compile_fds(files)?;
    println!("cargo:rerun-if-changed=proto");
    Ok(())
}
