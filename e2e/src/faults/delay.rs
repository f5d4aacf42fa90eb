//! Delays packets by random amounts without reordering them. Test machines often lack netem, so a
//! harness thread holds the packets back through NFQUEUE.

use std::collections::VecDeque;
use std::fs::File;
use std::os::fd::AsFd;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use nfq::{Message, Queue, Verdict};
use rand::RngExt;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use super::guard::FaultGuard;
use crate::cluster::Cluster;
use crate::cluster::layout::HostName;
use crate::command::line;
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
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The range from which each packet's delay is drawn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delay {
    /// The minimum delay.
    pub min: Duration,
    /// The maximum delay.
    pub max: Duration,
}

/// Delays every packet that a host receives on its link.
pub async fn delay_packets(cluster: &Cluster, name: HostName, delay: Delay) -> Result<FaultGuard> {
    let incoming = "PREROUTING -t raw -i eth0".to_owned();
    delay_matching(&cluster.layout.node_name(name), &[incoming], delay).await
}

/// Delays the packets in a network namespace that match one of `rules`. Each is an iptables chain,
/// followed by its table and the match.
pub(super) async fn delay_matching(
    namespace: &str,
    rules: &[String],
    delay: Delay,
) -> Result<FaultGuard> {
    let (stop_sender, stop) = mpsc::channel();
    let thread = start(namespace, delay, stop)?;
    let commands = |action: &str| -> Vec<String> {
        let target = format!("-j NFQUEUE --queue-num {QUEUE} --queue-bypass");
        let command =
            |rule| format!("ip netns exec {namespace} iptables -w {action} {rule} {target}");
        rules.iter().map(command).collect()
    };
    let add = commands("-A");
    let remove = commands("-D");
    let fault = FaultGuard::new(move || {
        // Stop queueing new packets before releasing the queued ones.
        for command in remove {
            FaultGuard::by_command(command.split(' ').map(String::from).collect()).undo();
        }
        drop(stop_sender);
        let _ = thread.join();
    });
    for command in add {
        line(&command).await?;
    }
    Ok(fault)
}

/// Starts the thread and waits until its queue is bound.
fn start(namespace: &str, delay: Delay, stop: Receiver<()>) -> Result<JoinHandle<()>> {
    let path = format!("/run/netns/{namespace}");
    let netns = File::open(&path).map_err(Error::file("open", &path))?;
    let (ready_sender, ready) = mpsc::channel();
    let thread = std::thread::spawn(move || match open(&netns) {
        Ok(queue) => {
            let _ = ready_sender.send(Ok(()));
            serve(queue, delay, &stop);
        }
        Err(error) => drop(ready_sender.send(Err(error))),
    });
    ready
        .recv_timeout(COMMAND_TIMEOUT)
        .map_err(|_| Error::Unexpected("the packet delay thread did not start".to_owned()))?
        .map_err(Error::file("open NFQUEUE in", path))?;
    Ok(thread)
}

fn open(netns: &File) -> std::io::Result<Queue> {
    // Moves only this thread, which exits when the fault is reverted.
    move_into_link_name_space(netns.as_fd(), Some(LinkNameSpaceType::Network))?;
    let mut queue = Queue::open()?;
    queue.bind(QUEUE)?;
    queue.set_copy_range(QUEUE, COPIED_BYTES)?;
    queue.set_recv_gso(QUEUE, true)?;
    queue.set_queue_max_len(QUEUE, QUEUE_PACKETS)?;
    queue.set_nonblocking(true);
    Ok(queue)
}

/// Delays packets until the sender of `stop` is dropped.
fn serve(mut queue: Queue, delay: Delay, stop: &Receiver<()>) {
    let mut waiting: VecDeque<(Instant, Message)> = VecDeque::new();
    let mut last = Instant::now();
    let mut stopping = false;
    loop {
        while let Ok(message) = queue.recv() {
            let jitter = rand::rng().random_range(delay.min..=delay.max);
            last = last.max(Instant::now() + jitter);
            waiting.push_back((last, message));
        }
        let now = Instant::now();
        while let Some((_, mut message)) = waiting.pop_front_if(|(due, _)| stopping || *due <= now)
        {
            message.set_verdict(Verdict::Accept);
            // Fails if the host is down, in which case the packet is gone too.
            let _ = queue.verdict(message);
        }
        if stopping {
            // Closing is not enough: child processes inherit the socket, and a host's live on.
            let _ = queue.unbind(QUEUE);
            return;
        }
        stopping = stop.recv_timeout(POLL_INTERVAL) != Err(RecvTimeoutError::Timeout);
    }
}
