package tenure

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// pageBlocks returns the blocks of docs/program/go.md in a language.
func pageBlocks(language string) (blocks []string) {
	page := string(must(os.ReadFile("../../docs/program/go.md")))
	for _, match := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(page, -1) {
		blocks = append(blocks, match[1])
	}
	return blocks
}

func runScript(t *testing.T, directory, script string, environment ...string) string {
	t.Helper()
	command := exec.Command("bash", "-euc", script)
	command.Dir, command.Env = directory, append(os.Environ(), environment...)
	output, err := command.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, output)
	}
	return string(output)
}

// pageTests makes a test of each example after the first. The module in recipes runs the recipes.
func pageTests() string {
	source := `package main
		import ("context"; "errors"; "log"; "testing"; "time")
		import ("tenure.invalid/tenure"; "tenure.invalid/tenure/tenuretest")
		var report, transfer = settle, settle
		func settle(ctx context.Context, _ *tenure.Grant) error { return ctx.Err() }
		func work(context.Context, uint64) error { return nil }
		func run(t *testing.T, example func(context.Context, *tenure.Client) error) {
			locks, _ := tenure.New()
			defer locks.Close()
			if err := example(context.Background(), locks); err != nil { t.Fatal(err) }
		}
	`
	const test = "func Test%d(t *testing.T) {" +
		"run(t, func(ctx context.Context, locks *tenure.Client) error {{\n%s}; return nil }) }\n"
	for i, example := range pageBlocks("go")[1:] {
		if strings.HasPrefix(example, "func Test") {
			source += example
		} else if !strings.HasPrefix(example, "func ") {
			source += fmt.Sprintf(test, i, example)
		}
	}
	return source
}

// installAndRun follows the page in an empty module: the commands, then the first example, then the commands after
// that. It also runs the other examples.
func installAndRun(s *server, commands string, environment ...string) {
	sources := s.TempDir()
	expect(s.T, os.WriteFile(filepath.Join(sources, "main.go"), []byte(pageBlocks("go")[0]), 0o600), nil)
	expect(s.T, os.WriteFile(filepath.Join(sources, "main_test.go"), []byte(pageTests()), 0o600), nil)
	environment = append(environment, "TENURE_URL="+s.url, "SOURCES="+sources,
		"GOPROXY=off", "GOFLAGS=-modcacherw -buildvcs=false", "GOMODCACHE="+s.TempDir())
	script := "go mod init example\n" + commands + "cp \"$SOURCES\"/*.go .\n" + pageBlocks("sh")[2]
	output := runScript(s.T, s.TempDir(), script+"go run . && go test -vet=off", environment...)
	expect(s.T, regexp.MustCompile(`token \d{16}\n`).MatchString(output), true)
}

func TestModuleHasTheLicencesOfTheRepository(t *testing.T) {
	for _, name := range []string{"LICENSE-APACHE", "LICENSE-MIT"} {
		expect(t, string(must(os.ReadFile(name))), string(must(os.ReadFile("../../"+name))))
	}
}

func TestPageInstallsFromACheckout(t *testing.T) {
	installAndRun(newServer(t), pageBlocks("sh")[0], "CHECKOUT="+must(filepath.Abs("../..")))
}

func TestPageInstallsFromAGitURL(t *testing.T) {
	s := newServer(t)
	repository := t.TempDir()
	git := []string{
		"GIT_CONFIG_GLOBAL=" + os.DevNull, "GIT_CONFIG_COUNT=3",
		"GIT_CONFIG_KEY_1=protocol.allow", "GIT_CONFIG_VALUE_1=never",
		"GIT_CONFIG_KEY_2=protocol.file.allow", "GIT_CONFIG_VALUE_2=always",
		"GIT_CONFIG_KEY_0=url.file://" + repository + "/.insteadOf", "GIT_CONFIG_VALUE_0=https://git.invalid/",
		"REPOSITORY=git.invalid/tenure.git", "SOURCE=" + must(os.Getwd()),
	}
	runScript(t, repository, `git init -q -b main tenure && ln -s tenure tenure.git && cd tenure && mkdir -p clients/go
		cp -r "$SOURCE"/{*.go,go.mod,internal,tenuretest} clients/go && git add .
		git -c user.name=test -c user.email=test@git.invalid commit -qm test`, git...)
	installAndRun(s, pageBlocks("sh")[1], git...)
}
