/** A count with its English noun, such as "1 entry" or "1,200 entries". */
export const plural = (count: number, one: string, many = `${one}s`): string =>
    `${count.toLocaleString("en")} ${count === 1 ? one : many}`;

/** A count in a Chinese text. */
export const number = (count: number): string => count.toLocaleString("zh-CN");
