/** A generated type with more exact fields. It fails to compile if the server no longer has one of them. */
export type Narrow<T, Fields extends { [Name in keyof Fields]: Name extends keyof T ? unknown : never }> = Omit<
    T,
    keyof Fields
> &
    Fields;
