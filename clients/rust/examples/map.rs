//! Registers this process in a shared map, and prints what the others register.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let map = corosync_client::Map::open("services")?;
    let watch = map.watch("web/").wait()?;
    map.put(format!("web/{}", std::process::id()), "ready")
        .wait()?;
    loop {
        println!("{:?}", watch.next().wait()?);
    }
}
