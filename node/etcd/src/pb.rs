//! Generated protobuf messages and gRPC services.
#![allow(missing_docs, clippy::all, clippy::pedantic)]

/// The encoded `FileDescriptorSet` of all modules here.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// Keys and events.
pub mod mvccpb {
    tonic::include_proto!("mvccpb");
}

/// Users and roles.
pub mod authpb {
    tonic::include_proto!("authpb");
}

/// The six services and their messages.
pub mod etcdserverpb {
    tonic::include_proto!("etcdserverpb");
}

/// The Lock service.
pub mod v3lockpb {
    tonic::include_proto!("v3lockpb");
}

/// The Election service.
pub mod v3electionpb {
    tonic::include_proto!("v3electionpb");
}

/// Log commands.
pub mod commandpb {
    tonic::include_proto!("commandpb");
}

/// Stored records and snapshot chunks.
pub mod statepb {
    tonic::include_proto!("statepb");
}

/// Following another etcd.
pub mod mirrorpb {
    tonic::include_proto!("mirrorpb");
}
