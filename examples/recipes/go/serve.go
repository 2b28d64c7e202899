package main

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"

	"github.com/restatedev/sdk-go/server"
)

// serve listens at the port in the variable PORT. Unlike the SDK's Start, it lets running steps finish after SIGTERM
// or Ctrl-C.
func serve(endpoint *server.Restate) error {
	handler, err := endpoint.Handler()
	if err != nil {
		return err
	}
	address := net.JoinHostPort(host(), cmp.Or(os.Getenv("PORT"), "9080"))
	web := &http.Server{Addr: address, Handler: handler, Protocols: new(http.Protocols)}
	web.Protocols.SetUnencryptedHTTP2(true)
	// Proxies such as nginx forward requests over HTTP/1.1.
	web.Protocols.SetHTTP1(true)
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGTERM, os.Interrupt)
	failure := make(chan error, 1)
	go func() { failure <- web.ListenAndServe() }()
	select {
	case err := <-failure:
		return err
	case <-stop:
		// A second signal ends the process at once.
		signal.Stop(stop)
		// This sends GOAWAY, which asks Abide to continue each handler on another process.
		return web.Shutdown(context.Background())
	}
}

// host returns the IP address in the variable HOST, such as 0.0.0.0, or else one that only this machine can reach.
// It ignores names, because some shells set HOST to the machine's name.
func host() string {
	if ip := net.ParseIP(os.Getenv("HOST")); ip != nil {
		return ip.String()
	}
	return "127.0.0.1"
}
