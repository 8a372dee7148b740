package recipes

import (
	"context"
	"errors"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/go-co-op/gocron/v2"
	"tenure.invalid/tenure"
)

func schedule(locks *tenure.Client, every time.Duration, report tenure.Job) error {
	scheduler, err := gocron.NewScheduler(gocron.WithStopTimeout(24 * time.Hour))
	if err != nil {
		return err
	}
	_, err = scheduler.NewJob(gocron.DurationJob(every), gocron.NewTask(func(ctx context.Context) {
		// Shutdown cancels ctx, and no other machine would repeat the run.
		if _, err := locks.Once(context.WithoutCancel(ctx), "report", every, report); err != nil {
			log.Println("report:", err)
		}
	}))
	if err != nil {
		return err
	}

	running, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	scheduler.Start()
	<-running.Done()
	return errors.Join(scheduler.Shutdown(), locks.Close())
}
