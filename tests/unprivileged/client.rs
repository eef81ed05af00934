//! A service in Rust that gives up root, and then uses a process group and a lock.

use std::{error::Error, io};

use corosync_client::{
    Guarantee, Session,
    cpg::{Client, Event, GroupName},
};

const NOBODY: u32 = 65_534;

fn main() -> Result<(), Box<dyn Error>> {
    // SAFETY: these calls take no pointers.
    if unsafe { libc::geteuid() == 0 && (libc::setgid(NOBODY) != 0 || libc::setuid(NOBODY) != 0) } {
        return Err(io::Error::last_os_error().into());
    }
    let session = Session::new()?;
    let _lock = session.lock("rust").wait()?;
    let client = Client::connect(None)?;
    client.join(GroupName::new(b"rust").ok_or("too long")?)?;
    client.multicast(Guarantee::Agreed, b"delivered")?;
    loop {
        if let Some(Event::Deliver { message, .. }) = client.dispatch(None)? {
            println!("{}", String::from_utf8_lossy(&message));
            return Ok(());
        }
    }
}
