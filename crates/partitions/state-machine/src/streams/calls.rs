//! Lets handlers write to streams between their steps. Start at [`Transaction::call_stream`].
//!
//! A handler writes to a stream by calling a built-in object. The call is an entry of the caller's journal, so it takes
//! effect once. It creates no invocation, but becomes a message to the stream's partition.
//!
//! A handler can also *own* a stream, which is then closed when the invocation ends. That message passes through the
//! same outbox, so it arrives after the handler's appends.

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use abide_types::InvocationId;

use super::{JSON, StreamId};
use crate::action::Action;
use crate::apply::Transaction;
use crate::proto::{
    ChangeStream, Invocation, Outcome, Sink, SinkKind, StreamCall, StreamHandler, StreamOwner, StreamPath, message,
    outcome,
};
use crate::store::StoreError;

impl Transaction<'_> {
    /// Sends a handler's call to its stream. `sink` receives the reply.
    pub(crate) fn call_stream(
        &mut self,
        (caller_id, caller): (&InvocationId, &mut Invocation),
        call: StreamCall,
        parameter: Bytes,
        sink: Option<Sink>,
    ) -> Result<(), StoreError> {
        if let Some(rejection) = &call.rejection {
            return self.reject_call(sink, rejection.code, &rejection.message);
        }
        let handler = call.handler();
        let path = StreamPath {
            scope: caller.concurrency_scope.as_ref().map(|scoped| scoped.scope.clone()),
            ..call.path.unwrap_or_default()
        };
        let id = path.id();
        let mut change = ChangeStream {
            id: Bytes::from(id),
            path: Some(path),
            content_type: JSON.to_owned(),
            limits: call.limits,
            sink,
            ..ChangeStream::default()
        };
        match handler {
            StreamHandler::AppendMessage => {
                change.data = parameter;
                change.messages = 1;
            }
            StreamHandler::Close => change.closes = true,
            StreamHandler::Own => {
                let token = xxh3_64_with_seed(&caller_id.to_bytes(), caller.incarnation);
                let invocation = Bytes::from(caller_id);
                change.owner = Some(StreamOwner { invocation, token });
                let end = Sink {
                    invocation: change.id.clone(),
                    kind: SinkKind::Stream as i32,
                    incarnation: token,
                    ..Sink::default()
                };
                self.add_sink(caller_id, caller, end);
            }
        }
        self.send(&id, message::Kind::ChangeStream(Box::new(change)));
        Ok(())
    }

    /// Applies a handler's call in the stream's partition. If the handler awaits the call, its result is the offset of
    /// the stream's end, as a JSON string.
    pub(crate) fn on_stream_message(&mut self, mut change: ChangeStream) -> Result<(), StoreError> {
        let sink = change.sink.take();
        let reply = self.change_stream(change)?;
        match (reply.status().error(), sink) {
            (Some((code, message)), sink) => self.reject_call(sink, code.into(), message),
            (None, Some(sink)) => {
                let end = format!("\"{}\"", reply.end.unwrap_or_default());
                let outcome = Some(outcome::Outcome::Success(end.into()));
                self.respond(sink, Some(Outcome { outcome }.into()))
            }
            (None, None) => Ok(()),
        }
    }

    fn reject_call(&mut self, sink: Option<Sink>, code: u32, message: &str) -> Result<(), StoreError> {
        match sink {
            Some(sink) => self.respond(sink, Some(Outcome::failed(code, message).into())),
            None => {
                self.actions.push(Action::StreamSendRejected { code });
                Ok(())
            }
        }
    }

    /// Closes a stream because the invocation that has called `own` with this `token` has ended. Does nothing if
    /// another invocation has become the owner since.
    pub(crate) fn close_for_owner(&mut self, id: &StreamId, token: u64) -> Result<(), StoreError> {
        if let Some(mut stream) = self.load_stream(id)?
            && !stream.is_closed
            && stream.owner.as_ref().is_some_and(|owner| owner.token == token)
        {
            stream.is_closed = true;
            self.save_changed_stream(id, &mut stream);
        }
        Ok(())
    }
}
