// The SDK uses this function, which Node.js has since version 22.
Promise.withResolvers ??= <T>(): PromiseWithResolvers<T> => {
  const functions = {} as Omit<PromiseWithResolvers<T>, "promise">;
  const promise = new Promise<T>((resolve, reject) => Object.assign(functions, { resolve, reject }));
  return { promise, ...functions };
};
