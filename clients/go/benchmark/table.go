//go:build table

package main

import (
	"context"
	"crypto/rand"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
)

const (
	connectionsMax    = 16
	acquireRetryDelay = 10 * time.Millisecond

	createTable = `CREATE TABLE IF NOT EXISTS plain_locks
		(name text PRIMARY KEY, owner text NOT NULL, expires timestamptz NOT NULL)`
	acquire = `INSERT INTO plain_locks VALUES ($1, $2, now() + interval '15 seconds')
		ON CONFLICT (name) DO UPDATE SET owner = excluded.owner, expires = excluded.expires
		WHERE plain_locks.expires < now()`
	release = `DELETE FROM plain_locks WHERE name = $1 AND owner = $2`
)

// All clients share one pool, so that each load has the same number of connections.
var (
	pool     *pgxpool.Pool
	openOnce sync.Once
)

// connect uses a plain lock table in PostgreSQL, which has no queue, token, renewal or history.
func connect(url string) client {
	openOnce.Do(func() {
		config := must(pgxpool.ParseConfig(url))
		config.MaxConns = connectionsMax
		pool = must(pgxpool.NewWithConfig(context.Background(), config))
		must(pool.Exec(context.Background(), createTable))
	})
	return func(int) locker {
		owner := rand.Text()
		return func(name string, work func()) {
			for must(pool.Exec(context.Background(), acquire, name, owner)).RowsAffected() == 0 {
				time.Sleep(acquireRetryDelay)
			}
			work()
			must(pool.Exec(context.Background(), release, name, owner))
		}
	}
}
