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

// pageBlocks returns the blocks of docs/go.md in a language.
func pageBlocks(language string) (blocks []string) {
	page := string(must(os.ReadFile("../../docs/go.md")))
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

// installAndRun follows the page in an empty module: the commands, then the first example, then the commands after
// that. It also compiles the other examples.
func installAndRun(s *server, commands string, environment ...string) {
	sources, examples := s.TempDir(), pageBlocks("go")
	expect(s.T, os.WriteFile(filepath.Join(sources, "main.go"), []byte(examples[0]), 0o600), nil)
	others := `package main
		import ("context"; "errors"; "log"; "time"; "tenure.invalid/tenure")
		var (ctx context.Context; locks *tenure.Client; grant *tenure.Grant; report, schedule tenure.Job)
		func work(context.Context, uint64) error { return nil }
	`
	for i, example := range examples[1:] {
		others += fmt.Sprintf("func example%d() error {\n%s\nreturn nil\n}\n", i, example)
	}
	expect(s.T, os.WriteFile(filepath.Join(sources, "others.go"), []byte(others), 0o600), nil)
	environment = append(environment, "TENURE_URL="+s.url, "SOURCES="+sources,
		"GOPROXY=off", "GOFLAGS=-modcacherw -buildvcs=false", "GOMODCACHE="+s.TempDir())
	script := "go mod init example\n" + commands + "cp \"$SOURCES\"/*.go .\n" + pageBlocks("sh")[2]
	output := runScript(s.T, s.TempDir(), script+"go run .", environment...)
	expect(s.T, strings.HasSuffix(output, "token 1\n"), true)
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
		cp "$SOURCE"/*.go "$SOURCE"/go.mod clients/go && git add .
		git -c user.name=test -c user.email=test@git.invalid commit -qm test`, git...)
	installAndRun(s, pageBlocks("sh")[1], git...)
}
