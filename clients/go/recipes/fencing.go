package recipes

import (
	"context"
	"database/sql"
	"errors"

	"tenure.invalid/tenure"
)

func updateTotal(db *sql.DB, change func(total int) int) tenure.Job {
	return func(ctx context.Context, grant *tenure.Grant) error {
		const read = "UPDATE invoice SET token = $1 WHERE id = 42 AND token <= $1 RETURNING total"
		const write = "UPDATE invoice SET total = $1 WHERE id = 42 AND token <= $2 RETURNING total"
		var total int
		err := db.QueryRowContext(ctx, read, grant.Token()).Scan(&total)
		if err == nil {
			err = db.QueryRowContext(ctx, write, change(total), grant.Token()).Scan(&total)
		}
		if errors.Is(err, sql.ErrNoRows) {
			return errors.New("a later holder has the invoice, or it does not exist")
		}
		return err
	}
}
