// The TypeScript application of applications.py. SERVER names its HTTP server, and begins the name of each service.
import http from "node:http";
import http2 from "node:http2";
import { createAdaptorServer } from "@hono/node-server";
import * as restate from "@restatedev/restate-sdk";
import * as restateFetch from "@restatedev/restate-sdk/fetch";
import { Hono } from "hono";

const { SERVER, PORT } = process.env;

// Some words are far more frequent than others, so the text compresses about as well as prose.
const words = Array.from({ length: 3000 }, (_, index) => Math.random().toString(36).slice(2, 5 + (index % 7)));
const prose = Array.from({ length: 1.2e6 }, () => words[Math.floor(words.length * Math.random() ** 3)]).join(" ");

/** @param {number} number @param {number} size */
function text(number, size) {
  const start = (number * size) % (prose.length - size);
  return prose.slice(start, start + size);
}

const tasks = restate.service({
  name: `${SERVER}Tasks`,
  handlers: {
    /** @param {restate.Context} ctx @param {number} sum */
    steps: async (ctx, sum) => {
      for (const name of ["one", "two", "three"]) {
        sum += await ctx.run(name, () => 1);
      }
      return sum;
    },

    /** @param {restate.Context} ctx @param {{seed: number, count: number}} input */
    agent: async (ctx, { seed, count }) => {
      let right = 0;
      for (let step = seed * count; step < (seed + 1) * count; step++) {
        const thought = await ctx.run("think", () => text(step, 3000));
        right += Number(thought === text(step, 3000));
      }
      return right;
    },

    /** Fails, after `count` calls of itself have failed. @param {restate.Context} ctx @param {number} count */
    fail: async (ctx, count) => {
      await ctx.run("charge", () => 1);
      if (count === 0) return ctx.run("pay", () => Promise.reject(new restate.TerminalError("declined")));
      await restate.RestatePromise.all(Array.from({ length: count }, () => ctx.serviceClient(tasks).fail(0)));
    },
  },
});

const approval = restate.workflow({
  name: `${SERVER}Approval`,
  handlers: {
    /** @param {restate.WorkflowContext} ctx */
    run: async (ctx) => {
      const asked = await ctx.run("ask", () => 1);
      ctx.set("status", "waiting");
      const approved = await ctx.promise("approval");
      const paid = await ctx.run("pay", () => 1);
      return asked + approved + paid;
    },

    /** @param {restate.WorkflowSharedContext} ctx @param {number} amount */
    approve: (ctx, amount) => ctx.promise("approval").resolve(amount),
  },
});

const chat = restate.object({
  name: `${SERVER}Chat`,
  handlers: {
    /** @param {restate.ObjectContext} ctx @param {number} seed */
    add: async (ctx, seed) => {
      const history = (await ctx.get("history")) ?? text(seed, 1e5);
      ctx.set("history", history + text(seed, 200));
      return history.length >= 1e5;
    },
  },
});

const services = [tasks, approval, chat];
const servers = {
  Http2: () => http2.createServer({ maxSessionMemory: 500 }, restate.createEndpointHandler({ services })),
  Requests: () => http.createServer(restate.createEndpointHandler({ services, bidirectional: false })),
  Hono: () => {
    const handle = restateFetch.createEndpointHandler({ services, bidirectional: true });
    return createAdaptorServer(new Hono().all("/restate/*", (c) => handle(c.req.raw)));
  },
};

let attempts = 0;
/** @type {import("node:net").Socket[]} */
const sockets = [];
const counts = () => ({ attempts, bytes: sockets.reduce((sum, socket) => sum + socket.bytesRead, 0) });
http.createServer((_, response) => response.end(JSON.stringify(counts()))).listen(Number(PORT) + 1, "127.0.0.1");

servers[SERVER]()
  .on("request", (request) => (attempts += Number(request.url.includes("/invoke/"))))
  .on("connection", (socket) => sockets.push(socket))
  .listen(Number(PORT), "127.0.0.1");
