// The SDK needs this function, which Node.js has since version 22. The scripts in package.json load this file.
Promise.withResolvers ??= <T>(): PromiseWithResolvers<T> => {
  let settle!: Omit<PromiseWithResolvers<T>, "promise">;
  const promise = new Promise<T>((resolve, reject) => (settle = { resolve, reject }));
  return { promise, ...settle };
};
