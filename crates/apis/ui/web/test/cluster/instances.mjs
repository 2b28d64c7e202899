import { billing } from "./shop.mjs";
import { amend, button, cluster, open, row, scenario, serve } from "./site.mjs";

scenario("an instance is found by its name, and a deployment runs on it", async (t) => {
    const { port } = await serve(t, [billing("good")]);
    t.after(await cluster.keepRegistered({ serviceId: "stores", instanceId: "store-1", port, zone: "harbour" }));
    const page = await open(t, "deployments", { expected: /500/ });
    await page.getByRole("link", { name: "Instances" }).click();
    await row(page, "stores").locator("a.cover").click();
    await row(page, "store-1").getByText("Live").waitFor();
    await row(page, "store-1").getByText("harbour").waitFor();
    await amend(page, "**/query", ({ rows }) => rows.forEach((row) => row.zone && (row.silence = 190)));
    await row(page, "store-1").getByText("Silent for 3m").waitFor();

    await page.getByRole("link", { name: "Register deployment" }).click();
    await page.getByText("registered as stores").waitFor();
    await page.getByLabel("Service URL").fill("registry://nobody");
    await button(page, "Discover").click();
    await page.getByText("no instance of the service 'nobody' is registered").waitFor();
    await page.getByLabel("Service URL").fill("registry://stores");
    await button(page, "Discover").click();
    await page.locator(".found li", { hasText: "billing" }).getByText("remind").waitFor();
    await button(page, "Register").click();
    await page.locator("h1", { hasText: "registry://stores" }).waitFor();
    await page.getByRole("region", { name: "Instances" }).getByText(`127.0.0.1:${port}`).waitFor();
    await cluster.admin("DELETE", `deployments/${page.url().match(/dp_\w+/)[0]}?force=true`);
});
