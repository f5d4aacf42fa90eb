//! The pinned Go modules in `e2e/go`, and how each is built.

/// A Go module in `e2e/go` and the programs built from it.
pub struct Module {
    /// The module's directory under `e2e/go`. Part of the cache key.
    pub directory: &'static str,
    /// The name in progress messages.
    pub title: &'static str,
    /// Names and packages. A name that ends in `.test` is built from the package's tests.
    pub programs: &'static [(&'static str, &'static str)],
    /// Symlinks to the first program, which is a multi-call binary.
    pub links: &'static [&'static str],
    pub(super) cgo: bool,
    pub(super) tags: &'static str,
    pub(super) ldflags: &'static str,
    /// The value of `GOEXPERIMENT`.
    pub(super) experiments: &'static str,
}

const STRIPPED: &str = "-s -w";
const KUBE_FLAGS: &str = "-s -w -X k8s.io/component-base/version.gitVersion=v1.37.4 \
    -X k8s.io/component-base/version.gitMajor=1 -X k8s.io/component-base/version.gitMinor=37";
const CONTAINERD_FLAGS: &str =
    "-s -w -X github.com/containerd/containerd/v2/version.Version=v2.4.4";

/// The modules of a local Kubernetes, smallest first so that build errors show early.
pub const MODULES: &[Module] = &[
    Module {
        directory: "pause",
        title: "pause",
        programs: &[("pause", ".")],
        ..DEFAULTS
    },
    Module {
        directory: "runc",
        title: "runc 1.6.1",
        programs: &[("runc", "github.com/opencontainers/runc")],
        cgo: true,
        tags: "seccomp urfave_cli_no_docs netgo osusergo",
        ldflags: "-s -w -extldflags -static",
        ..DEFAULTS
    },
    Module {
        directory: "cni",
        title: "CNI plugins 1.9.1",
        programs: &[
            (
                "bridge",
                "github.com/containernetworking/plugins/plugins/main/bridge",
            ),
            (
                "loopback",
                "github.com/containernetworking/plugins/plugins/main/loopback",
            ),
            (
                "host-local",
                "github.com/containernetworking/plugins/plugins/ipam/host-local",
            ),
        ],
        ..DEFAULTS
    },
    ETCD,
    Module {
        directory: "containerd",
        title: "containerd 2.4.4",
        programs: &[
            (
                "containerd",
                "github.com/containerd/containerd/v2/cmd/containerd",
            ),
            (
                "containerd-shim-runc-v2",
                "github.com/containerd/containerd/v2/cmd/containerd-shim-runc-v2",
            ),
            ("ctr", "github.com/containerd/containerd/v2/cmd/ctr"),
        ],
        tags: "no_btrfs no_devmapper no_zfs",
        ldflags: CONTAINERD_FLAGS,
        ..DEFAULTS
    },
    Module {
        directory: "kube",
        title: "Kubernetes 1.37.4",
        programs: &[("kube", ".")],
        links: &[
            "kube-apiserver",
            "kube-controller-manager",
            "kube-scheduler",
            "kubelet",
            "kube-proxy",
            "kubectl",
        ],
        ldflags: KUBE_FLAGS,
        ..DEFAULTS
    },
    Module {
        directory: "provisioner",
        title: "volume provisioner",
        programs: &[("provisioner", ".")],
        ..DEFAULTS
    },
    Module {
        directory: "netpol",
        title: "kube-network-policies 1.2.0",
        programs: &[("netpol", ".")],
        ..DEFAULTS
    },
    Module {
        directory: "coredns",
        title: "CoreDNS 1.15.0",
        programs: &[("coredns", ".")],
        ..DEFAULTS
    },
    Module {
        directory: "helm",
        title: "Helm 4.3.3",
        programs: &[("helm", "helm.sh/helm/v4/cmd/helm")],
        ..DEFAULTS
    },
];

impl Module {
    /// The names under which its programs are run.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        let own = self.programs.iter().filter(|_| self.links.is_empty());
        own.map(|(name, _)| *name).chain(self.links.iter().copied())
    }
}

/// The etcd that Standby is compared with, and its tools.
pub const ETCD: Module = Module {
    directory: "etcd",
    title: "etcd 3.7.5",
    programs: &[
        ("etcd", "go.etcd.io/etcd/server/v3"),
        ("etcdctl", "go.etcd.io/etcd/etcdctl/v3"),
        ("etcdutl", "go.etcd.io/etcd/etcdutl/v3"),
    ],
    // Standby has the JSON errors of etcd's release, which Go 1.27's decoder words differently.
    experiments: "nojsonv2",
    ..DEFAULTS
};

/// A source for the tests of migrations.
pub const ETCD_3_5: Module = Module {
    directory: "etcd35",
    title: "etcd 3.5",
    programs: &[("etcd", "go.etcd.io/etcd/server/v3")],
    ..DEFAULTS
};

/// A source for the tests of migrations.
pub const ETCD_3_6: Module = Module {
    directory: "etcd36",
    title: "etcd 3.6",
    programs: &[("etcd", "go.etcd.io/etcd/server/v3")],
    ..DEFAULTS
};

/// A source for the tests of migrations.
pub const KINE: Module = Module {
    directory: "kine",
    title: "kine",
    programs: &[("kine", "github.com/k3s-io/kine")],
    ..DEFAULTS
};

/// The load generators and the sync delay of the benchmarks. etcd's generator stays at 3.6: that of
/// 3.7 cannot target the leader, and connects every client to all members, which would handicap etcd.
pub const BENCHMARK: Module = Module {
    directory: "benchmark",
    title: "etcd's benchmark",
    programs: &[
        ("benchmark", "go.etcd.io/etcd/v3/tools/benchmark"),
        ("kubemix", "./kubemix"),
        ("slowsync", "./slowsync"),
    ],
    ..DEFAULTS
};

/// The history checker of the e2e tests, and etcd's robustness traffic for `soak`.
pub const HISTORY_CHECKER: Module = Module {
    directory: "judge",
    title: "history checker",
    programs: &[("judge", "."), ("robustness", "./robustness")],
    ..DEFAULTS
};

/// etcd's client with default settings, used by the demo and `bench failover`.
pub const DEFAULT_CLIENT: Module = Module {
    directory: "client",
    title: "etcd's Go client",
    programs: &[("client", ".")],
    ..DEFAULTS
};

/// etcd's published tests, used by `conformance etcd`.
pub const ETCD_TESTS: Module = Module {
    directory: "etcdtests",
    title: "etcd's tests",
    programs: &[
        ("common.test", "go.etcd.io/etcd/tests/v3/common"),
        ("e2e.test", "go.etcd.io/etcd/tests/v3/e2e"),
    ],
    tags: "e2e",
    ..DEFAULTS
};

/// The tests of Kubernetes' storage layer, used by `conformance etcd`.
pub const KUBE_STORAGE_TESTS: Module = Module {
    directory: "kubestorage",
    title: "Kubernetes' storage tests",
    programs: &[
        ("kube-etcd3.test", "k8s.io/apiserver/pkg/storage/etcd3"),
        (
            "kube-factory.test",
            "k8s.io/apiserver/pkg/storage/storagebackend/factory",
        ),
    ],
    ..DEFAULTS
};

/// The tests of Cilium's key-value store, used by `conformance etcd`.
pub const CILIUM_TESTS: Module = Module {
    directory: "cilium",
    title: "Cilium's kvstore tests",
    programs: &[
        (
            "cilium-kvstore.test",
            "github.com/cilium/cilium/pkg/kvstore",
        ),
        (
            "cilium-store.test",
            "github.com/cilium/cilium/pkg/kvstore/store",
        ),
        (
            "cilium-allocator.test",
            "github.com/cilium/cilium/pkg/kvstore/allocator",
        ),
        (
            "cilium-doublewrite.test",
            "github.com/cilium/cilium/pkg/kvstore/allocator/doublewrite",
        ),
    ],
    ..DEFAULTS
};

/// The tests of Vitess' topology service and the client that one of them runs, used by
/// `conformance etcd`.
pub const VITESS_TESTS: Module = Module {
    directory: "vitess",
    title: "Vitess' etcd2topo tests",
    programs: &[
        (
            "vitess-etcd2topo.test",
            "vitess.io/vitess/go/vt/topo/etcd2topo",
        ),
        ("vtctldclient", "vitess.io/vitess/go/cmd/vtctldclient"),
    ],
    ..DEFAULTS
};

/// The default volume provisioner of k3s and kind.
pub const LOCAL_PATH: Module = Module {
    directory: "localpath",
    title: "local-path-provisioner 0.0.37",
    programs: &[(
        "local-path-provisioner",
        "github.com/rancher/local-path-provisioner",
    )],
    ..DEFAULTS
};

/// The S3 server of the tests and the benchmark of backups.
pub const S3_SERVER: Module = Module {
    directory: "s3",
    title: "versitygw 1.12.0",
    programs: &[("versitygw", "github.com/versity/versitygw/cmd/versitygw")],
    ..DEFAULTS
};

/// cert-manager's controllers, without its webhook.
pub const CERT_MANAGER: Module = Module {
    directory: "certmanager",
    title: "cert-manager 1.21.4",
    programs: &[("cert-manager", ".")],
    ..DEFAULTS
};

/// Kamaji's controller, which is also the program of its migration jobs.
pub const KAMAJI: Module = Module {
    directory: "kamaji",
    title: "Kamaji 1.0.0",
    programs: &[("kamaji", "github.com/clastix/kamaji")],
    ..DEFAULTS
};

/// Thousands of etcd's clients, each with a watch.
pub const WATCHERS: Module = Module {
    directory: "watchers",
    title: "etcd's watchers",
    programs: &[("watchers", ".")],
    ..DEFAULTS
};

/// Velero, the init container of its restores, and its plugin for S3.
pub const VELERO: Module = Module {
    directory: "velero",
    title: "Velero 1.18.5",
    programs: &[
        ("velero", "github.com/vmware-tanzu/velero/cmd/velero"),
        (
            "velero-restore-helper",
            "github.com/vmware-tanzu/velero/cmd/velero-restore-helper",
        ),
        (
            "velero-plugin-for-aws",
            "github.com/vmware-tanzu/velero-plugin-for-aws/velero-plugin-for-aws",
        ),
    ],
    ..DEFAULTS
};

const DEFAULTS: Module = Module {
    directory: "",
    title: "",
    programs: &[],
    links: &[],
    cgo: false,
    tags: "",
    ldflags: STRIPPED,
    experiments: "",
};

/// Simulates the hosts and pods of `bench control-plane`.
pub const KWOK: Module = Module {
    directory: "kwok",
    title: "kwok 0.8.0",
    programs: &[("kwok", "sigs.k8s.io/kwok/cmd/kwok")],
    ..DEFAULTS
};
