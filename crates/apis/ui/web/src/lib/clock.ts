/** The current time as a signal. Runs only while a component reads it and the tab is visible. */
import { signal } from "@preact/signals";

let timer: ReturnType<typeof setInterval> | undefined;

export const now = signal(Date.now(), {
    watched() {
        now.value = Date.now();
        timer = setInterval(() => {
            if (!document.hidden) now.value = Date.now();
        }, 1000);
    },
    unwatched() {
        clearInterval(timer);
    },
});
