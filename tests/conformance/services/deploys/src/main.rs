//! The service `Order` with the Rust SDK.

mod serve;
mod version;

use std::env;
use std::net::SocketAddr;
use std::time::Duration;

use restate_sdk::prelude::*;

use crate::version::version;

struct Order;

#[service]
impl Order {
    #[handler]
    async fn place(&self, ctx: Context<'_>, name: String) -> HandlerResult<u32> {
        if version(ctx.headers())? >= 2 {
            ctx.run(|| effect(name.clone(), "fraud".to_owned())).name("check fraud").await?;
        }
        let mut parcel = 0;
        while !ctx.run(|| effect(name.clone(), parcel.to_string())).name("pack").await? {
            parcel += 1;
        }
        version(ctx.headers())
    }
}

async fn effect(name: String, step: String) -> HandlerResult<bool> {
    println!("effect {name} {step}");
    tokio::time::sleep(Duration::from_secs(1)).await;
    Ok(std::fs::exists("done")?)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let options = ServiceOptions::new().metadata("abide.version", env::var("VERSION")?);
    let endpoint = Endpoint::builder().bind(Order.into_service_definition().options(options)).build();
    let address = SocketAddr::new(serve::host(), env::var("PORT")?.parse()?);
    Ok(serve::serve(endpoint, address).await?)
}
