//! Generated protobuf messages and gRPC services.
#![allow(missing_docs, clippy::all, clippy::pedantic)]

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

/// Log commands.
pub mod commandpb {
    tonic::include_proto!("commandpb");
}

/// Stored records and snapshot chunks.
pub mod statepb {
    tonic::include_proto!("statepb");
}
