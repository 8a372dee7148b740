package tenure

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
)

// A namePrefix is that of "?prefix=" in the URL. The server sees each name with it, and the program without.
type namePrefix string

// parsePrefix does not use [url.ParseQuery], which would read "+" as a space, unlike the other clients.
func parsePrefix(query string) (namePrefix, error) {
	if query = strings.Trim(query, "&"); query == "" {
		return "", nil
	}
	encoded, isPrefix := strings.CutPrefix(query, "prefix=")
	if !isPrefix || strings.Contains(encoded, "&") {
		return "", errors.New("a URL must have no parameters other than a single ?prefix=")
	}
	text, err := url.PathUnescape(encoded)
	if err != nil || !isText(text, nameBytesMax) {
		return "", errors.New("?prefix= must be at most 512 bytes of percent-encoded UTF-8 without control characters")
	}
	return namePrefix(text), nil
}

func (p namePrefix) validateName(name string) error {
	if bytesMax := nameBytesMax - len(p); name == "" || !isText(name, bytesMax) {
		return fmt.Errorf("the name must be 1 to %d bytes of UTF-8 without control characters; it has %d bytes",
			bytesMax, len(name))
	}
	return nil
}

func (p namePrefix) full(name string) string { return string(p) + name }

func (p namePrefix) short(name string) string { return strings.TrimPrefix(name, string(p)) }

// removeFromText changes only these names, because the prefix can also be part of other words.
func (p namePrefix) removeFromText(text string, names []string) string {
	var pairs []string
	for _, name := range names {
		if name != "" {
			pairs = append(pairs, p.full(name), name)
		}
	}
	return strings.NewReplacer(pairs...).Replace(text)
}

// removeFromError copies the rejection of a call for these names, because several calls can share it. The refusal of a
// key is wrapped, and keeps the full name, on which it depends.
func (p namePrefix) removeFromError(err error, names ...string) error {
	rejection, isRejection := err.(*Error)
	if p == "" || !isRejection {
		return err
	}
	short, names := *rejection, slices.Clone(names)
	short.Holders, short.Cycle = p.removeFromHolders(short.Holders), p.removeFromHolders(short.Cycle)
	for _, member := range short.Cycle {
		names = append(names, member.Name, member.WaitsFor)
	}
	short.Detail = p.removeFromText(short.Detail, names)
	return &short
}

func (p namePrefix) removeFromHolders(holders []Holder) (short []Holder) {
	for _, holder := range holders {
		holder.Name, holder.WaitsFor = p.short(holder.Name), p.short(holder.WaitsFor)
		short = append(short, holder)
	}
	return short
}
