//! A virtual network in which every node has its own address, and in which tests drop and delay packets.
//!
//! Each node has a network namespace with its own firewall. A bridge in another namespace connects them and the test.
//! The namespaces have no names, so the kernel removes them when the test ends. Start at [`Network::try_new`].

use std::io::Read;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::process::Process;

/// The host part of the test's address.
const HOST: usize = 254;
/// Both ends of a slow link have this hardware address, so that they need no ARP.
const SLOW_LINK_ADDRESS: &str = "02:00:00:00:00:02";
const SLOW_LINK_UP_WITHIN: Duration = Duration::from_secs(60);

/// Network namespaces on a bridge. Faults affect only the packets between nodes.
#[derive(Debug)]
pub struct Network {
    /// The interface of the test.
    interface: String,
    prefix: String,
    slow_links: Mutex<Vec<SlowLink>>,
    nodes: Vec<Namespace>,
    switch: Namespace,
}

/// A direct link between two nodes that leads through `wirefilter`, which needs no traffic control in the kernel.
#[derive(Debug)]
struct SlowLink {
    ends: [usize; 2],
    _filter: Process,
}

impl Network {
    /// Creates the network. Fails without root privileges, network namespaces or nftables.
    pub fn try_new(nodes: usize) -> Result<Network, String> {
        let subnet = unused_subnet()?;
        let network = Network {
            interface: format!("abide{subnet}"),
            prefix: prefix_of(subnet),
            slow_links: Mutex::default(),
            nodes: (0..nodes).map(|_| Namespace::new()).collect::<Result<_, _>>()?,
            switch: Namespace::new()?,
        };
        network.connect()?;
        Ok(network)
    }

    fn connect(&self) -> Result<(), String> {
        let interface = &self.interface;
        let switch = &self.switch;
        let switch_id = switch.holder.id();
        switch.run("ip link add switch up type bridge")?;
        run(&format!("ip link add {interface} up type veth peer name test netns {switch_id}"))?;
        run(&format!("ip addr add {}/24 dev {interface}", self.host()))?;
        switch.run("ip link set test master switch up")?;
        for (node, space) in self.nodes.iter().enumerate() {
            space.run(&format!("ip link add eth0 up type veth peer name port{node} netns {switch_id}"))?;
            switch.run(&format!("ip link set port{node} master switch up"))?;
            space.run(&format!("ip addr add {}/24 dev eth0", self.address(node)))?;
            space.run("ip link set lo up")?;
            space.run("nft add table ip faults")?;
            space.run("nft add chain ip faults input { type filter hook input priority 0 ; }")?;
        }
        Ok(())
    }

    /// The address of the test.
    pub fn host(&self) -> String {
        format!("{}.{HOST}", self.prefix)
    }

    /// The address of a node.
    pub fn address(&self, node: usize) -> String {
        format!("{}.{}", self.prefix, node + 1)
    }

    /// A command in a node's namespace.
    pub fn command(&self, node: usize, program: &Path) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(self.nodes[node].option()).arg(program);
        command
    }

    /// Drops all packets from one node to another.
    pub fn cut(&self, from: usize, to: usize) {
        self.drop_input(to, &format!("ip saddr {}", self.address(from)));
    }

    /// Drops all packets between two nodes.
    pub fn cut_both_ways(&self, one: usize, other: usize) {
        self.cut(one, other);
        self.cut(other, one);
    }

    /// Drops the packets from one node to a port of another. Connections in the other direction still work.
    pub fn block_port(&self, from: usize, to: usize, port: u16) {
        let source = self.address(from);
        self.drop_input(to, &format!("ip saddr {source} tcp dport {port}"));
    }

    /// Drops all requests for a TCP connection that reach a node from outside, also those of the test.
    pub fn block_connections(&self, to: usize) {
        self.drop_input(to, "iifname eth0 tcp flags & (syn|ack) == syn");
    }

    fn drop_input(&self, node: usize, packets: &str) {
        let rule = format!("nft add rule ip faults input {packets} drop");
        self.nodes[node].run(&rule).expect("add a firewall rule");
    }

    /// Gives all links between nodes this round trip, until [`Network::heal`].
    pub fn delay(&self, round_trip: Duration) {
        for one in 0..self.nodes.len() {
            for other in 0..one {
                let link = self.slow_link([one, other], round_trip);
                self.slow_links().push(link.expect("delay a link"));
            }
        }
    }

    fn slow_link(&self, ends: [usize; 2], round_trip: Duration) -> Result<SlowLink, String> {
        let [one, other] = ends;
        let directions = [(one, other), (other, one)];
        for (node, peer) in directions {
            let space = &self.nodes[node];
            space.run(&format!("ip tuntap add slow{peer} mode tap"))?;
            space.run(&format!("ip link set slow{peer} address {SLOW_LINK_ADDRESS} arp off up"))?;
        }
        let [first, second] = directions.map(|(node, peer)| {
            let namespace = self.nodes[node].option();
            format!("nsenter {namespace} vde_plug tap://slow{peer}")
        });
        let millis = round_trip.as_millis() / 2;
        let mut pipe = command_of(&format!("dpipe {first} = wirefilter --delay {millis} = {second}"));
        let filter = Process::start("wirefilter", &mut pipe, Path::new("/dev/null"))
            .map_err(|error| format!("cannot run dpipe: {error}"))?;
        let deadline = Instant::now() + SLOW_LINK_UP_WITHIN;
        for (node, peer) in directions {
            let show = format!("ip link show slow{peer}");
            while !self.nodes[node].run(&show)?.contains("LOWER_UP") {
                if deadline < Instant::now() {
                    return Err("vde_plug did not open its interface".to_owned());
                }
                std::thread::sleep(Duration::from_millis(10));
            }
        }
        for (node, peer) in directions {
            let source = self.address(node);
            let target = self.address(peer);
            self.nodes[node].run(&format!("ip route add {target} dev slow{peer} src {source}"))?;
        }
        Ok(SlowLink { ends, _filter: filter })
    }

    /// Ends all cuts and delays.
    pub fn heal(&self) {
        for space in &self.nodes {
            let flushed = space.run("nft flush chain ip faults input");
            flushed.expect("remove the firewall rules");
        }
        for link in self.slow_links().drain(..) {
            let [one, other] = link.ends;
            for (node, peer) in [(one, other), (other, one)] {
                let removed = self.nodes[node].run(&format!("ip link del slow{peer}"));
                removed.expect("remove a slow link");
            }
        }
    }

    fn slow_links(&self) -> MutexGuard<'_, Vec<SlowLink>> {
        self.slow_links.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A network namespace. Its holder waits for the end of a pipe, so it exits when the test dies.
#[derive(Debug)]
struct Namespace {
    holder: Child,
}

impl Namespace {
    fn new() -> Result<Namespace, String> {
        let holder = Command::new("unshare")
            .args(["--net", "sh", "-c", "echo; read -r _"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|error| format!("cannot run unshare: {error}"))?;
        let mut namespace = Namespace { holder };
        // Until it has written its line, the holder can still be in the namespace of the machine.
        let output = namespace.holder.stdout.as_mut();
        output
            .expect("the output is a pipe")
            .read_exact(&mut [0])
            .map_err(|_| "cannot create a network namespace: run the test as root".to_owned())?;
        Ok(namespace)
    }

    /// The option with which `nsenter` enters it.
    fn option(&self) -> String {
        format!("--net=/proc/{}/ns/net", self.holder.id())
    }

    fn run(&self, line: &str) -> Result<String, String> {
        run(&format!("nsenter {} {line}", self.option()))
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}

/// The number of a subnet that no other test uses.
fn unused_subnet() -> Result<u16, String> {
    let routes = run("ip route show")?;
    let first = rand::random_range(0..512);
    (first..512)
        .chain(0..first)
        .find(|subnet| !routes.contains(&format!("{}.", prefix_of(*subnet))))
        .ok_or_else(|| "all subnets of 198.18.0.0/15 are in use".to_owned())
}

/// These addresses are reserved for benchmarks (RFC 2544), so that no other network uses them.
fn prefix_of(subnet: u16) -> String {
    format!("198.{}.{}", 18 + subnet / 256, subnet % 256)
}

fn command_of(line: &str) -> Command {
    let mut words = line.split(' ');
    let mut command = Command::new(words.next().unwrap_or_default());
    command.args(words);
    command
}

/// Returns the output of a command.
fn run(line: &str) -> Result<String, String> {
    let output = command_of(line).stdin(Stdio::null()).output().map_err(|error| format!("{line}: {error}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let error = String::from_utf8_lossy(&output.stderr);
    Err(format!("{line}: {}", error.trim()))
}
