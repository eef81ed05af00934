//! Presents an invitation to the node that has issued it, and fetches the cluster's files.

use std::{io, net::SocketAddr, time::Duration};

use config::invitation::InvitationLine;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use super::JoinError;
use crate::{
    join::{
        ephemeral,
        wire::{ANSWER_BYTES_MAX, Addresses, Answer, Credential, REPLY_BYTES, Welcome},
    },
    net,
};

/// The connect timeout for each address of the node.
const CONNECT_MAX: Duration = Duration::from_secs(5);

/// The time for the node's greeting. Strangers may be ahead in its queue.
const MESSAGE_MAX: Duration = Duration::from_secs(60);

/// The time for its decision. The node limits that by the cluster's timeouts, which this machine does
/// not know yet: with `token: 60000`, silent members can hold it up for minutes. So this limit is only
/// for a node that has vanished.
const ADMISSION_MAX: Duration = Duration::from_secs(600);

/// How often to try an address that closes the connection: a flood can displace it before its hello
/// has arrived.
const ATTEMPTS: usize = 3;

/// Tries the node's addresses in turn, until one of them proves that it knows the invitation.
pub(super) async fn ask(line: &InvitationLine) -> Result<Welcome, JoinError> {
    let credential = Credential::new(&line.secret);
    let own = own_addresses(&line.addresses);
    let mut faults = String::new();
    for &(_, address) in &line.addresses {
        for attempt in 1..=ATTEMPTS {
            let error = match exchange(address, &credential, &own).await {
                Ok(Ok(answer)) => {
                    // Indented, so that no line of it looks like one of this program.
                    return answer
                        .map_err(|reason| JoinError::Refused(reason.replace('\n', "\n  ")));
                }
                Ok(Err(error)) => return Err(JoinError::Broken(address, error)),
                Err(error) => error,
            };
            if !matches!(
                error.kind(),
                io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset
            ) {
                faults += &format!("\n  {address}: {error}");
                break;
            } else if attempt == ATTEMPTS {
                faults += &format!("\n  {address}: the connection was closed without a reply");
            }
        }
    }
    Err(JoinError::Unreachable(faults))
}

/// One connection. The outer error is one of the handshake, which leaves the invitation unused.
async fn exchange(
    address: SocketAddr,
    credential: &Credential,
    own: &Addresses,
) -> io::Result<io::Result<Answer>> {
    let (greeting, hello) = credential.hello(&ephemeral()?);
    let mut reply = [0; REPLY_BYTES];
    let mut stream = timeout(CONNECT_MAX, TcpStream::connect(address)).await??;
    stream.write_all(&hello).await?;
    timeout(MESSAGE_MAX, stream.read_exact(&mut reply)).await??;
    let (machine, request) = greeting.request(&reply, own).map_err(io::Error::other)?;
    let admission = async {
        stream.write_all(&request).await?;
        let mut answer = Vec::new();
        stream
            .take(ANSWER_BYTES_MAX)
            .read_to_end(&mut answer)
            .await?;
        machine
            .read_answer(&answer)
            .map_err(|_| io::Error::other("the answer is incomplete or not authentic"))
    };
    Ok(timeout(ADMISSION_MAX, admission)
        .await
        .unwrap_or_else(|elapsed| Err(elapsed.into())))
}

/// The addresses from which this machine reaches those of the cluster, by link. A link without its
/// own network is omitted, because its packets would follow another link's route.
fn own_addresses(cluster: &[(u8, SocketAddr)]) -> Addresses {
    let mut own = Addresses::new();
    for (link, address) in cluster {
        // This sends nothing, but makes the kernel choose a source address.
        let chosen = net::bind_udp_for(*address).and_then(|socket| {
            socket.connect(address)?;
            socket.local_addr()
        });
        if let Ok(chosen) = chosen.map(|chosen| chosen.ip())
            && !own.iter().any(|(_, known)| *known == chosen)
        {
            own.push((*link, chosen));
        }
    }
    own
}
