use super::*;

#[test]
fn only_the_type_of_the_device_counts() {
    let mounts = "\
29 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw
40 29 0:52 / /mnt/backups rw,relatime - nfs4 10.0.0.1:/export rw,vers=4.1
41 29 252:0 / /mnt/nfs rw - xfs /dev/rbd0 rw
42 29 0:5 / /mnt/a\\040-\\040b rw shared:7 master:2 - fuse.ceph-fuse ceph-fuse rw
43 29 0:54 / /mnt/home rw - fuse.gocryptfs nfs rw
";
    for (device, expected) in [
        ("8:1", None),
        ("0:52", Some("nfs4")),
        ("252:0", None),
        ("0:5", Some("ceph-fuse")),
        ("0:54", None),
        ("0:99", None),
    ] {
        assert_eq!(network_type_of(device, mounts), expected, "{device}");
    }
}
