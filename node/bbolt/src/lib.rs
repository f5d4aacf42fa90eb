//! Reader and bulk writer for bbolt files, the format of etcd's snapshots.
