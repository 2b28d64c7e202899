// The services of tests/it/streams.
import http2 from "node:http2";
import * as restate from "@restatedev/restate-sdk";

const streams = { name: "restate.streams" };

const chat = restate.service({
  name: "Chat",
  handlers: {
    // Owns a stream and sends it the numbers below `count`, with a step before each. It then waits if it `stays`.
    tell: async (ctx, { path, count, stays }) => {
      await ctx.objectClient(streams, path).own();
      for (let number = 0; number < count; number++) {
        await ctx.run(() => new Promise((resolve) => setTimeout(resolve, 10)));
        ctx.objectSendClient(streams, path).append(number);
      }
      if (stays) await ctx.awakeable().promise;
    },
    // Makes one call of the built-in object, and returns its result or the code of its failure.
    call: async (ctx, { path, handler, text, repeat = 1, idempotencyKey }) => {
      const parameter = new TextEncoder().encode(text.repeat(repeat));
      const call = { service: streams.name, key: path, method: handler, parameter, idempotencyKey, outputSerde: restate.serde.json };
      try {
        return await ctx.genericCall(call);
      } catch (error) {
        if (error instanceof restate.TerminalError) return error.code;
        throw error;
      }
    },
    // Lets a helper append the name of the scope twice: without the scope, and with it.
    delegate: async (ctx, path) => {
      const { scope } = ctx.request();
      const input = { path, handler: "append", text: JSON.stringify(scope) };
      await ctx.serviceClient(chat).call(input);
      await ctx.scope(scope).serviceClient(chat).call(input);
    },
    sendLater: async (ctx, path) => void ctx.objectSendClient(streams, path).append(1, restate.rpc.sendOpts({ delay: 1000 })),
    echo: async (ctx, value) => value,
  },
});
const other = restate.service({ name: "Other", handlers: { echo: async (ctx, value) => value } });

const server = http2.createServer(restate.createEndpointHandler({ services: [chat, other] }));
server.listen(0, "127.0.0.1", () => console.log(`listening on 127.0.0.1:${server.address().port}`));
