//! The handlers `job` and `echo` of `../typescript/render.js`, with the tunnel client of the Rust SDK.

use std::path::Path;
use std::time::Duration;

use restate_sdk::prelude::*;
use serde_json::Value;

struct Render;

#[service]
impl Render {
    #[handler]
    async fn job(&self, ctx: Context<'_>, Json(job): Json<Value>) -> HandlerResult<String> {
        let name = job["name"].as_str().unwrap_or_default();
        ctx.run(async || {
            println!("start {name} 0");
            while job["until"].as_str().is_some_and(|file| !Path::new(file).exists()) {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            Ok(())
        })
        .await?;
        Ok(format!("{name} by v1"))
    }

    #[handler]
    async fn echo(&self, ctx: Context<'_>, text: String) -> HandlerResult<String> {
        Ok(ctx.run(async || Ok(text)).await?)
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let token: Value = serde_json::from_str(&std::env::var("TOKEN")?)?;
    let setting = |name: &str| token[name].as_str().ok_or_else(|| format!("the token lacks {name}"));
    Tunnel::new(Endpoint::builder().bind(Render).build())
        .tunnel_name("render-v1")
        .tunnel_servers(serde_json::from_value::<Vec<String>>(token["tunnel_servers"].clone())?)
        .environment_id(setting("environment_id")?)
        .auth_token(setting("token")?)
        .signing_public_key(setting("signing_public_key")?)
        .run()
        .await?;
    Ok(())
}
