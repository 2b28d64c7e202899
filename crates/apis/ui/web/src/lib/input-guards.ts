/** Keeps pages from taking a part of one gesture for another action. */

export function guardInput() {
    // The first click of a double click can open or close a dialog, and the second would hit what has appeared there.
    let firstTarget: Node | null = null;
    const onClick = (event: MouseEvent) => {
        const target = event.target as Node;
        // A click that the browser or a script has derived from another one has no count.
        if (event.detail === 0) return;
        if (event.detail === 1) firstTarget = target;
        if (target === firstTarget || (target instanceof HTMLInputElement && firstTarget?.isConnected)) return;
        event.preventDefault();
        event.stopPropagation();
    };
    addEventListener("click", onClick, { capture: true });

    // While an input method composes Chinese, keys such as Enter belong to it. Safari reports only the code.
    const composingCode = 229;
    const onKeyDown = (event: KeyboardEvent) => {
        if (event.isComposing || event.keyCode === composingCode) event.stopPropagation();
    };
    addEventListener("keydown", onKeyDown, { capture: true });
}
