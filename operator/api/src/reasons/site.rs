//! The reasons of the conditions `Replicating` and `SitesConnected`.

string_enum! {
    /// The state of replication between sites. `Stalled` repeats the reasons that need manual
    /// intervention.
    SiteReason {
        /// `Replicating`: the home site's writes are arriving.
        Streaming = "Streaming",
        /// `Replicating`: a snapshot is arriving.
        Resyncing = "Resyncing",
        /// `Replicating`: no endpoint answers, or none reaches a primary.
        SourceUnreachable = "SourceUnreachable",
        /// `Replicating`: the other site lacks entries that this one has.
        SourceBehind = "SourceBehind",
        /// `Replicating`: this site was demoted, and the chosen site has not been promoted yet.
        AwaitingPromotion = "AwaitingPromotion",
        /// `Replicating`: no node reports to the operator.
        NoReports = "NoReports",
        /// `Replicating`: `spec.replicaOf` is not set.
        NotFollowing = "NotFollowing",
        /// `Replicating`: the Secret in `spec.replicaOf.secretName` is missing or incomplete.
        SecretMissing = "SecretMissing",
        /// `Replicating`: one site does not trust the other's certificate.
        CertificateRejected = "CertificateRejected",
        /// `Replicating`: the site's certificate has expired.
        CertificateExpired = "CertificateExpired",
        /// `Replicating`: the other site does not list this one in `spec.feed.sites`.
        SiteNotListed = "SiteNotListed",
        /// `Replicating`: the feed belongs to another cluster, or serves another interface.
        ForeignFeed = "ForeignFeed",
        /// `Replicating`: the feed needs a newer node image.
        NewerFormat = "NewerFormat",
        /// `Replicating`: a volume holds writes that are not in the home site's history.
        Diverged = "Diverged",
        /// `SitesConnected`: every listed site is subscribed.
        AllConnected = "AllConnected",
        /// `SitesConnected`: a listed site is not subscribed.
        SiteDisconnected = "SiteDisconnected",
        /// `SitesConnected`: a site without `mayTakeOver` was promoted by force, so two sites
        /// accept writes.
        SplitBrain = "SplitBrain",
        /// Both, with status `True`: a site certificate that is in use expires soon.
        CertificateExpiring = "CertificateExpiring",
    }
}

impl SiteReason {
    /// Whether replication stays broken until the administrator acts.
    #[must_use]
    pub fn needs_intervention(self) -> bool {
        matches!(
            self,
            Self::NotFollowing
                | Self::SecretMissing
                | Self::CertificateRejected
                | Self::CertificateExpired
                | Self::SiteNotListed
                | Self::ForeignFeed
                | Self::NewerFormat
                | Self::Diverged
                | Self::SplitBrain
        )
    }
}
