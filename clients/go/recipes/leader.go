package recipes

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"tenure.invalid/tenure"
)

func lead(locks *tenure.Client, work tenure.Job) error {
	running, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	return locks.Lead(running, "scheduler", work, tenure.WithNote("http://10.0.0.5:8000"))
}
