mod serve;

use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use restate_sdk::prelude::*;

struct Greeter;

#[service]
impl Greeter {
    #[handler]
    async fn greet(&self, ctx: Context<'_>, name: String) -> HandlerResult<String> {
        // Put side effects into steps. Once the result of a step is stored, the step never runs again.
        let draw = || async { Ok(SystemTime::UNIX_EPOCH.elapsed()?.subsec_millis()) };
        let ticket = ctx.run(draw).name("draw a ticket").await?;
        // Kill this process during the sleep: the handler continues with the same ticket.
        ctx.sleep(Duration::from_secs(1)).await?;
        Ok(format!("Hello {name}, your ticket is {ticket}."))
    }
}

#[tokio::main]
async fn main() -> std::io::Result<()> {
    if let Err(error) = dotenvy::dotenv() {
        assert!(error.not_found(), "cannot read .env: {error}");
    }
    let port = std::env::var("PORT").map_or(9080, |port| port.parse().expect("PORT is a number"));
    let endpoint = Endpoint::builder().bind(Greeter).build();
    let address = SocketAddr::new(serve::host(), port);
    serve::serve(endpoint, address).await
}
