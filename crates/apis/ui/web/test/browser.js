// What modules read from a browser when they are loaded.
const store = new Map();
globalThis.location = { pathname: "/abide/ui/overview", search: "", host: "localhost", origin: "http://localhost" };
globalThis.history = { scrollRestoration: "auto", state: null, replaceState() {}, pushState() {} };
globalThis.localStorage = { getItem: (key) => store.get(key) ?? null, setItem: (key, value) => store.set(key, value) };
globalThis.addEventListener = () => {};
globalThis.matchMedia = () => ({ matches: false, addEventListener() {} });
globalThis.document = {
    hidden: false,
    documentElement: { setAttribute() {}, removeAttribute() {} },
    addEventListener() {},
};
Object.defineProperty(globalThis, "navigator", { value: { language: "en" }, configurable: true });
