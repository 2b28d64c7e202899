import { guardTexts } from "./lib/text";
import "./styles/tokens.css";
import "./styles/base.css";
import "./styles/components.css";
import "./styles/frame.css";
import { render } from "preact";
import { toast } from "./components/dialog";
import { Frame } from "./frame/frame";
import { deploymentWarnings } from "./lib/api";
import { watchConnection } from "./lib/connection";
import { prefix } from "./lib/router";

declare const DEV: boolean;

guardTexts();
watchConnection();
deploymentWarnings.subscribe((warnings) => warnings.length > 0 && toast(warnings.join(". "), "red"));
const root = document.getElementById("app");
if (root) render(<Frame />, root);

if (DEV) new EventSource(`${prefix}/ui/.changes`).onmessage = () => location.reload();
