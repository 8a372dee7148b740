package recipes

import (
	"context"
	"database/sql"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	_ "github.com/mattn/go-sqlite3"
	"tenure.invalid/tenure"
	"tenure.invalid/tenure/tenuretest"
)

func TestLateWriteIsRejected(t *testing.T) {
	db := must(sql.Open("sqlite3", filepath.Join(t.TempDir(), "invoices")))
	defer db.Close()
	page := string(must(os.ReadFile("../../../docs/program/go.md")))
	must(db.Exec(regexp.MustCompile("CREATE TABLE.*").FindString(page) + "INSERT INTO invoice (id) VALUES (42)"))

	server := tenuretest.NewServer(t)
	err := server.Client().Do(t.Context(), "invoice/42", func(ctx context.Context, grant *tenure.Grant) error {
		expect(t, saveTotal(db, 980)(ctx, grant), nil)
		server.Break("invoice/42")
		expect(t, server.Client().Do(t.Context(), "invoice/42", saveTotal(db, 995)), nil)
		return saveTotal(db, 990)(context.WithoutCancel(ctx), grant) // as if it was sent before the notice
	})
	expect(t, errors.Is(err, tenure.ErrLost) && strings.Contains(err.Error(), "a later holder"), true)
	var total int
	expect(t, db.QueryRow("SELECT total FROM invoice").Scan(&total), nil)
	expect(t, total, 995)
}
