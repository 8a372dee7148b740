package recipes

import (
	"context"
	"database/sql"
	"errors"

	"tenure.invalid/tenure"
)

func saveTotal(db *sql.DB, total int) tenure.Job {
	return func(ctx context.Context, grant *tenure.Grant) error {
		const update = "UPDATE invoice SET total = $1, token = $2 WHERE id = 42 AND token <= $2"
		result, err := db.ExecContext(ctx, update, total, grant.Token())
		if err != nil {
			return err
		}
		if rows, err := result.RowsAffected(); err != nil || rows == 1 {
			return err
		}
		return errors.New("a later holder has written, or the invoice does not exist")
	}
}
