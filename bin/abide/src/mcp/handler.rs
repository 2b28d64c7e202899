//! Answers the requests that `rmcp` has read: the description of this server, its list of tools and their calls.

use rmcp::model::{
    CallToolRequestParams, CallToolResponse, CallToolResult, ContentBlock, Implementation, ListToolsResult,
    PaginatedRequestParams, ServerCapabilities, ServerConfig,
};
use rmcp::service::RequestContext;
use rmcp::{ErrorData, RoleServer, ServerHandler};

use super::arguments::Arguments;
use super::tools::{Tool, Toolbox};

const INSTRUCTIONS: &str = "Inspects and controls a server of Abide, a durable execution engine. \
    Invocations are calls of handlers whose steps are stored in a journal. To find out why something does not \
    progress, start with list_invocations and explain_invocation.";

impl ServerHandler for Toolbox {
    fn get_info(&self) -> ServerConfig {
        ServerConfig::new(ServerCapabilities::builder().enable_tools().build())
            .with_server_info(Implementation::new("abide", env!("CARGO_PKG_VERSION")))
            .with_instructions(INSTRUCTIONS)
    }

    async fn list_tools(
        &self,
        _request: Option<PaginatedRequestParams>,
        _context: RequestContext<RoleServer>,
    ) -> Result<ListToolsResult, ErrorData> {
        Ok(ListToolsResult::with_all_items(self.list()))
    }

    async fn call_tool(
        &self,
        request: CallToolRequestParams,
        context: RequestContext<RoleServer>,
    ) -> Result<CallToolResponse, ErrorData> {
        let Some(tool) = Tool::named(&request.name) else {
            return Err(ErrorData::invalid_params(format!("unknown tool '{}'", request.name), None));
        };
        let work = async { self.run(tool, &Arguments::read(request.arguments)?).await };
        // An assistant does not see stderr, where commands say that a result is incomplete.
        let work = abide_terminal::with_notes(work);
        let Some((outcome, notes)) = context.ct.run_until_cancelled(work).await else {
            // `rmcp` sends no reply to a cancelled request.
            return Err(ErrorData::internal_error("the request was cancelled", None));
        };
        let content = |texts: Vec<String>| texts.into_iter().chain(notes).map(ContentBlock::text).collect();
        let result = match outcome {
            Ok(texts) => CallToolResult::success(content(texts)),
            Err(text) => CallToolResult::error(content(vec![text])),
        };
        Ok(result.into())
    }
}
