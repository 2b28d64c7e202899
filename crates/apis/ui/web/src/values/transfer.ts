/** Hands a value to the user, as a file or in the clipboard. */

export function download(content: string | Uint8Array, name: string, type: string) {
    const link = document.createElement("a");
    link.href = URL.createObjectURL(new Blob([content as BlobPart], { type }));
    link.download = name;
    link.click();
    // The browser has read the address by then.
    setTimeout(() => URL.revokeObjectURL(link.href), 10_000);
}

/** `navigator.clipboard` exists only on HTTPS and localhost. */
export async function copy(text: string) {
    if (navigator.clipboard) return navigator.clipboard.writeText(text);
    const fill = (event: ClipboardEvent) => {
        event.clipboardData?.setData("text/plain", text);
        event.preventDefault();
    };
    document.addEventListener("copy", fill);
    const isCopied = document.execCommand("copy");
    document.removeEventListener("copy", fill);
    if (!isCopied) throw new DOMException("the browser has refused to copy", "NotAllowedError");
}
