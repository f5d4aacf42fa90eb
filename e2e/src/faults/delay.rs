//! Delays packets by random amounts without reordering them. Test machines often lack netem, so a
//! harness thread holds the packets back through NFQUEUE.

use std::collections::VecDeque;
use std::fs::File;
use std::os::fd::AsFd;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use nfq::{Message, Queue, Verdict};
use rand::Rng;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use super::Fault;
use crate::cluster::Cluster;
use crate::cluster::layout::HostName;
use crate::command::run;
use crate::error::{Error, Result};
use crate::limits::COMMAND_TIMEOUT;

/// The NFQUEUE number in the host's network namespace.
const QUEUE: u16 = 7;
/// The queue length at which the kernel starts dropping packets.
const QUEUE_PACKETS: u32 = 65_536;
/// The bytes of each packet copied to user space. The content is never read.
const COPIED_BYTES: u16 = 64;
/// The queue's poll interval, which adds at most this much delay. The `nfq` crate cannot wait for a
/// packet with a timeout.
const LOOK: Duration = Duration::from_millis(1);

/// The range from which each packet's delay is drawn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delay {
    /// The minimum delay.
    pub least: Duration,
    /// The maximum delay.
    pub most: Duration,
}

/// Delays every packet that a host receives on its link.
pub async fn delay_packets(cluster: &Cluster, name: HostName, delay: Delay) -> Result<Fault> {
    let namespace = cluster.layout.node_name(name);
    let (end, ended) = mpsc::channel();
    let thread = start(&namespace, delay, ended)?;
    let queue = QUEUE.to_string();
    let rule = |action: &str| -> Vec<String> {
        let words = [
            "ip",
            "netns",
            "exec",
            &namespace,
            "iptables",
            "-w",
            "-t",
            "raw",
            action,
            "PREROUTING",
            "-i",
            "eth0",
            "-j",
            "NFQUEUE",
            "--queue-num",
            &queue,
            "--queue-bypass",
        ];
        words.into_iter().map(String::from).collect()
    };
    let (add, remove) = (rule("-A"), rule("-D"));
    let mut fault = Fault::new(move || {
        // Stop queueing new packets before releasing the queued ones.
        let _ = std::process::Command::new(&remove[0])
            .args(&remove[1..])
            .output();
        drop(end);
        let _ = thread.join();
    });
    if let Err(error) = run(&add[0], &add[1..]).await {
        if let Some(undo) = fault.undo.take() {
            undo();
        }
        return Err(error);
    }
    Ok(fault)
}

/// Starts the thread and waits until its queue is bound.
fn start(namespace: &str, delay: Delay, ended: Receiver<()>) -> Result<JoinHandle<()>> {
    let path = format!("/run/netns/{namespace}");
    let place = File::open(&path).map_err(Error::file("open", &path))?;
    let (tell, told) = mpsc::channel();
    let thread = std::thread::spawn(move || match open(&place) {
        Ok(queue) => {
            let _ = tell.send(Ok(()));
            serve(queue, delay, &ended);
        }
        Err(error) => drop(tell.send(Err(error))),
    });
    told.recv_timeout(COMMAND_TIMEOUT)
        .map_err(|_| Error::Wrong("the packet delay thread did not start".to_owned()))?
        .map_err(Error::file("open NFQUEUE in", path))?;
    Ok(thread)
}

fn open(place: &File) -> std::io::Result<Queue> {
    // Moves only this thread, which exits when the fault is reverted.
    move_into_link_name_space(place.as_fd(), Some(LinkNameSpaceType::Network))?;
    let mut queue = Queue::open()?;
    queue.bind(QUEUE)?;
    queue.set_copy_range(QUEUE, COPIED_BYTES)?;
    queue.set_recv_gso(QUEUE, true)?;
    queue.set_queue_max_len(QUEUE, QUEUE_PACKETS)?;
    queue.set_nonblocking(true);
    Ok(queue)
}

/// Delays packets until the sender of `ended` is dropped.
fn serve(mut queue: Queue, delay: Delay, ended: &Receiver<()>) {
    let mut waiting: VecDeque<(Instant, Message)> = VecDeque::new();
    let mut last = Instant::now();
    let mut ending = false;
    loop {
        while let Ok(message) = queue.recv() {
            let late = rand::rng().random_range(delay.least..=delay.most);
            last = last.max(Instant::now() + late);
            waiting.push_back((last, message));
        }
        let now = Instant::now();
        while let Some((_, mut message)) = waiting.pop_front_if(|(due, _)| ending || *due <= now) {
            message.set_verdict(Verdict::Accept);
            // Fails if the host is down, in which case the packet is gone too.
            let _ = queue.verdict(message);
        }
        if ending {
            return;
        }
        ending = ended.recv_timeout(LOOK) != Err(RecvTimeoutError::Timeout);
    }
}
