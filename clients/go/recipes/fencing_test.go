package recipes

import (
	"database/sql"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	_ "github.com/mattn/go-sqlite3"
	"tenure.invalid/tenure/tenuretest"
)

func TestLateWriteIsRejected(t *testing.T) {
	db := must(sql.Open("sqlite3", filepath.Join(t.TempDir(), "invoices")))
	defer db.Close()
	page := string(must(os.ReadFile("../../../docs/program/go.md")))
	must(db.Exec(regexp.MustCompile("CREATE TABLE.*").FindString(page) + "INSERT INTO invoice VALUES (42, 980, 0)"))

	server := tenuretest.NewServer(t)
	paused := must(server.Client().Lock(t.Context(), "invoice/42"))
	defer paused.Unlock()
	// The next holder has read, and has not written yet, when the paused one writes.
	hasRead, mayWrite, next := make(chan struct{}), make(chan struct{}), make(chan error)
	add := func(total int) int { close(hasRead); <-mayWrite; return total + 15 }
	pause := func(total int) int {
		server.Break("invoice/42")
		go func() { next <- server.Client().Do(t.Context(), "invoice/42", updateTotal(db, add)) }()
		<-hasRead
		return total + 10
	}
	late := updateTotal(db, pause)(t.Context(), paused)
	close(mayWrite)
	expect(t, <-next, nil)
	expect(t, strings.Contains(fmt.Sprint(late), "a later holder"), true)
	expect(t, fmt.Sprint(updateTotal(db, nil)(t.Context(), paused)), late.Error())
	var total int
	expect(t, db.QueryRow("SELECT total FROM invoice").Scan(&total), nil)
	expect(t, total, 995)
}
