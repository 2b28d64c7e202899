import { guardTexts } from "./lib/text";
import "./styles/tokens.css";
import "./styles/base.css";
import "./styles/components.css";
import "./styles/frame.css";
import { render } from "preact";
import { toast } from "./components/dialog";
import { App } from "./frame/sign-in";
import { serverWarnings } from "./lib/api";
import { watchConnection } from "./lib/connection";
import { guardInput } from "./lib/input-guards";
import { prefix } from "./lib/router";
import { shareSession } from "./lib/session";

declare const DEV: boolean;

guardTexts();
guardInput();
shareSession();
watchConnection();
serverWarnings.subscribe((warnings) => warnings.length > 0 && toast(warnings.join(". "), "red"));
const root = document.getElementById("app");
if (root) render(<App />, root);

if (DEV) new EventSource(`${prefix}/ui/.changes`).onmessage = () => location.reload();
