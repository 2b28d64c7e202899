/** Saves a text as a file. */
export function download(text: string, name: string, type: string) {
    const link = document.createElement("a");
    link.href = URL.createObjectURL(new Blob([text], { type }));
    link.download = name;
    link.click();
    // The browser has read the address by then.
    setTimeout(() => URL.revokeObjectURL(link.href), 10_000);
}
