import { eventually } from "./cluster.mjs";
import { button, cluster, open, row, scenario, shop } from "./site.mjs";

/** Registers the shop as an instance of `stores` until the end of the test. */
async function keepRegistered(t) {
    const url = `http://127.0.0.1:${cluster.nodes[1].ingress}/api/v1/registry/instances`;
    const instance = { serviceId: "stores", instanceId: "store-1", ip: "127.0.0.1", port: shop.port, zone: "harbour" };
    const register = () =>
        fetch(url, {
            method: "POST",
            headers: { "content-type": "application/json" },
            body: JSON.stringify(instance),
        });
    await eventually("the registry accepts instances", async () => (await register()).ok);
    const timer = setInterval(() => register().catch(() => {}), 10_000);
    t.after(() => clearInterval(timer));
}

scenario("an instance is found by its name, and so are its handlers", async (t) => {
    await keepRegistered(t);
    const page = await open(t, "instances");
    await row(page, "stores").locator("a.cover").click();
    await row(page, "store-1").getByText("Live").waitFor();
    await row(page, "store-1").getByText("harbour").waitFor();
    await page.getByRole("link", { name: "Register deployment" }).click();
    await button(page, "Discover").click();
    await page.locator(".found li", { hasText: "payments" }).getByText("charge").waitFor();
});
