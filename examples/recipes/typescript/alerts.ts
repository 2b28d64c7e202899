import * as restate from "@restatedev/restate-sdk";

type Incident = { handler: string; state: string; count: number; example: string; link: string };
type Report = { incidents: Incident[]; more: number; link: string };

// A failure can quote a user, who must not be able to mention a whole channel.
const escape = (text: string): string => text.replaceAll("&", "&amp;").replaceAll("<", "&lt;").replaceAll(">", "&gt;");

export const alerts = restate.service({
  name: "Alerts",
  handlers: {
    report: async (ctx: restate.Context, { incidents, more, link }: Report): Promise<void> => {
      const lines = incidents.map((it) => `${it.handler}: ${it.count} ${it.state}: ${escape(it.example)} ${it.link}`);
      if (more > 0) lines.push(`and ${more} more: ${link}`);
      await ctx.run("post", async () => {
        const response = await fetch(process.env.CHAT_WEBHOOK ?? "", {
          method: "POST",
          headers: { "content-type": "application/json" },
          body: JSON.stringify({ text: lines.join("\n") }),
        });
        if (!response.ok) throw new Error(`the chat has answered with ${response.status}`);
      });
    },
  },
  options: { ingressPrivate: true },
});
