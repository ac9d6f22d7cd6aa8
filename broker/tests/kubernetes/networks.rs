//! Tests IPv4, IPv6 and sidecar connections to a broker that listens on 0.0.0.0. The operator configures that
//! address for every cluster.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpListener, TcpStream};

use kafka_protocol::messages::MetadataRequest;
use milena_test_support::{
    skip::skip_without_loopback_range,
    wire::{Client, Process, free_ports},
};
use socket2::{Domain, Socket, Type};

use crate::scene::{Scene, wait_for};

const BROKER: i32 = 9;
const ISTIO: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 6);

impl Scene {
    /// Every port accepts IPv4 and IPv6. Connections through Istio's sidecar all come from one loopback
    /// address. The broker must not mistake them for a port-forward, nor apply `max.connections.per.ip` to
    /// them as if they came from one client.
    pub(crate) async fn clients_connect_over_ipv4_ipv6_and_sidecars(&self) {
        let kubeconfig = self.data_dir.path().join("kubeconfig-networks");
        std::fs::write(&kubeconfig, self.plane.kubeconfig()).unwrap();
        let first = free_ports(4);
        let port = first + 1;
        let variables = [
            ("KUBECONFIG", kubeconfig.to_str().unwrap()),
            ("MILENA_CLUSTER", "demo"),
            ("MILENA_NAMESPACE", "default"),
            ("MILENA_POD_NAME", &format!("demo-{BROKER}")),
            ("MILENA_POD_IP", "127.0.0.1"),
            ("MILENA_INTERNAL_LISTEN", &format!("0.0.0.0:{}", first + 2)),
            ("MILENA_ZOOKEEPER_LISTEN", &format!("0.0.0.0:{}", first + 3)),
        ];
        let _broker = Process::start_at(
            Ipv4Addr::UNSPECIFIED,
            port,
            &["--config", "max.connections.per.ip=2"],
            &variables,
        );
        self.registered_in(&format!("demo-{BROKER}"), 1).await;

        let ipv6 = TcpListener::bind("[::1]:0").ok().map(|_| IpAddr::from(Ipv6Addr::LOCALHOST));
        for host in ipv6.into_iter().chain([Ipv4Addr::LOCALHOST.into()]) {
            for port in first..first + 4 {
                wait_for("the port is open", async || TcpStream::connect((host, port))).await;
            }
            let advertised = wait_for("it is served", async || {
                advertised_host(&mut Client::over(TcpStream::connect((host, port)).unwrap()))
            })
            .await;
            assert_eq!(advertised, "localhost", "a port-forward from {host}");
        }

        if skip_without_loopback_range() {
            return;
        }
        let through_sidecar = |_| {
            let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
            socket.bind(&std::net::SocketAddr::from((ISTIO, 0)).into()).unwrap();
            socket.connect(&std::net::SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into()).unwrap();
            Client::over(socket.into())
        };
        let mut clients: Vec<Client> = (0..5).map(through_sidecar).collect();
        for client in &mut clients {
            assert_eq!(advertised_host(client), Ok(format!("demo-broker-{BROKER}.default.svc")));
        }
    }
}

/// Returns the host that the broker advertises to this client.
fn advertised_host(client: &mut Client) -> Result<String, &'static str> {
    let request = MetadataRequest::default().with_topics(Some(Vec::new()));
    client.ask_raw(9, &request).ok_or("the connection is refused")?;
    let brokers = client.ask(9, &request).brokers;
    let own = brokers.iter().find(|broker| broker.node_id.0 == BROKER);
    own.map(|broker| broker.host.to_string()).ok_or("the broker does not name itself")
}
