package backup

import (
	"context"
	"sync"
	"time"
	"uuid"

	"pier/api/client"
	"pier/internal/wait"
)

const (
	// holdHours is the number of hours, including the current one, for which a backup asks the cluster to keep all images.
	holdHours = 2
	// holdRenewalInterval is how often a backup renews its hold, which keeps garbage collection from removing images. A
	// hold expires ten minutes after its last renewal.
	holdRenewalInterval = 3 * time.Minute
	// releaseTimeout limits how long a finished or canceled backup tries to release its hold or its lock.
	releaseTimeout = 10 * time.Second
)

// hold keeps the cluster's garbage collection from removing images, and renews that request until release is called.
func hold(ctx context.Context, from *client.Client) (release func(), err error) {
	request := client.HoldRequest{Backup: uuid.New().String(), Hours: holdHours}
	if err := client.HoldImages.Run(ctx, from, request); err != nil {
		return nil, err
	}

	ctx, stopRenewing := context.WithCancel(ctx)
	waitForRenewal := renewEvery(ctx, holdRenewalInterval, func() {
		ctx, cancel := context.WithTimeout(ctx, holdRenewalInterval)
		defer cancel()

		_ = client.HoldImages.Run(ctx, from, request) // The hold lasts long enough for the next renewal to try again.
	})

	release = func() {
		stopRenewing()
		waitForRenewal()

		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
		defer cancel()

		// A request for zero hours releases the hold. If the request fails, the hold expires by itself.
		request.Hours = 0
		_ = client.HoldImages.Run(ctx, from, request)
	}
	return release, nil
}

// renewEvery calls renew periodically in a goroutine, until ctx is canceled. After canceling ctx, the caller must call
// finish, which waits for that goroutine to exit.
func renewEvery(ctx context.Context, interval time.Duration, renew func()) (finish func()) {
	var running sync.WaitGroup
	running.Go(func() { wait.Every(ctx, interval, renew) })
	return running.Wait
}
