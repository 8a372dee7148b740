// Package recipes has the recipes of docs/program/go.md. It is a module of its own, so that the client needs no other.
package recipes

import (
	"context"
	"errors"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"tenure.invalid/tenure"
)

func serve(locks *tenure.Client, listener net.Listener, pay tenure.Job) error {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /accounts/{id}/payments", func(w http.ResponseWriter, r *http.Request) {
		err := locks.Do(r.Context(), "account/"+r.PathValue("id"), pay, tenure.WithWait(2*time.Second))
		switch {
		case err == nil:
			w.WriteHeader(http.StatusNoContent)
		case errors.Is(err, tenure.ErrHeld):
			http.Error(w, "another payment is in progress", http.StatusConflict)
		case errors.Is(err, tenure.ErrUnavailable), errors.Is(err, tenure.ErrUnknown):
			http.Error(w, "try again later", http.StatusServiceUnavailable)
		default:
			http.Error(w, "the payment may have failed", http.StatusInternalServerError)
		}
	})

	running, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	server, failed := &http.Server{Handler: mux}, make(chan error, 1)
	go func() { failed <- server.Serve(listener) }()
	select {
	case err := <-failed:
		return errors.Join(err, locks.Close())
	case <-running.Done():
	}
	// Requests have 15 s to finish. Then Close tells the rest to stop, and waits for them.
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Second)
	defer cancel()
	return errors.Join(server.Shutdown(ctx), locks.Close())
}
