/** Texts in the chosen language: `const t = messages.value.overview`. */
import { computed } from "@preact/signals";
import { language } from "../lib/preferences";
import { type Messages, en } from "./en";
import { zh } from "./zh";

export type { Messages };

export const messages = computed<Messages>(() => (language.value === "zh" ? zh : en));
