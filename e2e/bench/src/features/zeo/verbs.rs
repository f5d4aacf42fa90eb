//! The plugin's verbs that are not also commands of the node. The plugin needs Kubernetes, so their
//! libraries run in this unoptimized process, and only the server's CPU time counts.

use std::io;

use anyhow::ensure;
use standby_diagnosis::endpoint::Query;
use standby_rewind::zeo::{Options, Source, Zeo};
use standby_rewind::{Display, Primary, Socket};
use tokio::net::TcpStream;

use super::fixture::{Target, expect, measure};
use super::shapes::Data;
use super::shapes::Shape::{Blobs, History, Large, Rewritten, Small};
use super::{Cpu, Feature, writes};

#[rustfmt::skip]
pub(super) const ALL: &[Feature] = &[
    Feature::new("usage", &[Small, Large, History, Blobs], |on| Box::pin(usage(on)))
        .beside(|on| Box::pin(analyze(on))).work("server only; analyze.py"),
    Feature::new("rewind/preview", &[Rewritten, Blobs], |on| Box::pin(rewind(on, false)))
        .alone().work("server only"),
    Feature::new("rewind/apply", &[Rewritten], |on| Box::pin(rewind(on, true)))
        .beside(|on| Box::pin(undo(on))).work("server only; undo"),
];

async fn usage(on: Target<'_>) -> Cpu {
    let mut client = on.connect().await?;
    on.measure(async {
        let usage = standby_zeo_transfer::usage(&mut client, &Query::default(), true).await?;
        let records = usage.total.keys + usage.total.history_versions;
        ensure!(records == on.data.records(), "counted {records} records");
        Ok(())
    })
    .await
}

async fn analyze(on: Target<'_>) -> Cpu {
    let text = format!("Processed {} records", on.data.records());
    measure(
        &[],
        expect(on.zodb("scripts.analyze runzeo/Data.fs"), &text),
    )
    .await
}

impl Primary for Target<'_> {
    async fn connect(&mut self) -> io::Result<Box<dyn Socket>> {
        let socket = TcpStream::connect(self.address()).await?;
        socket.set_nodelay(true)?;
        Ok(Box::new(socket))
    }
}

/// Returns to the first of two revisions of every object.
async fn rewind(on: Target<'_>, apply: bool) -> Cpu {
    let cluster = Zeo {
        primary: on,
        storage: "1".to_owned(),
    };
    let source = Source::Before(Data::tid(on.data.transactions() / 2).0);
    let options = Options {
        apply,
        skip_check: false,
        allow_unrelated: false,
        display: Display {
            rows: 20,
            quiet: true,
        },
    };
    on.measure(async {
        let report = standby_rewind::zeo::rewind(cluster, source, options).await?;
        let is_whole = report.counts.update == on.data.objects();
        ensure!(is_whole && report.after.is_some() == apply, "{report:?}");
        Ok(())
    })
    .await
}

/// Has the effect of [`rewind`].
async fn undo(on: Target<'_>) -> Cpu {
    let mut client = on.connect().await?;
    let later = on.data.transactions() / 2..on.data.transactions();
    on.measure(async {
        let tid = writes::undo(&mut client, later.rev().map(Data::tid)).await?;
        let (oid, _) = on.data.revision(on.data.records() - 1);
        ensure!(client.history(oid, 1).await? == [tid], "nothing was undone");
        Ok(())
    })
    .await
}
