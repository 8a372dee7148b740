package tenure

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

// headerDelayMax is how long a request waits for the function of WithHeaderFunc, if it has earlier headers to use.
const headerDelayMax = 500 * time.Millisecond

var (
	headerName  = regexp.MustCompile(`^[\w.-]+$`)
	headerValue = regexp.MustCompile(`^[\t\PC]*$`)
	// reservedHeader would change the meaning of a request or the form of its response.
	reservedHeader = regexp.MustCompile(`(?i)^(host|authorization|accept(-encoding)?|content-\w+|transfer-encoding)$`)
)

// headers are those that the program adds to each request.
type headers struct {
	fixed     http.Header
	function  func(context.Context) (http.Header, error)
	log       *logger
	last      atomic.Pointer[http.Header] // of the function
	isFailing atomic.Bool
}

func newHeaders(s *settings, log *logger) (*headers, error) {
	fixed := http.Header{}
	setAll(fixed, s.header)
	for _, line := range strings.Split(s.headerLines, "\n") {
		name, value, hasColon := strings.Cut(strings.TrimSpace(line), ":")
		if hasColon {
			fixed.Add(name, strings.TrimSpace(value))
		} else if name != "" {
			return nil, errors.New(`TENURE_HEADERS or WithHeaders must have one "Name: value" on each line`)
		}
	}
	for name, values := range fixed {
		if err := validateHeader(name, values); err != nil {
			return nil, fmt.Errorf("TENURE_HEADERS or WithHeader: %w", err)
		}
	}
	return &headers{fixed: fixed, function: s.headerFunc, log: log}, nil
}

func validateHeader(name string, values []string) error {
	switch {
	case !headerName.MatchString(name):
		return errors.New(`a header's name must consist of letters, digits, "-", "_" and "."`)
	case !headerValue.MatchString(strings.Join(values, "")):
		return errors.New("a header's value must not contain control characters")
	case reservedHeader.MatchString(name):
		return fmt.Errorf("the header %.64s is reserved for the client; remove it", name)
	}
	return nil
}

func (h *headers) addTo(request *http.Request, key string) error {
	request.Header.Set("User-Agent", "tenure-go")
	if key != "" {
		request.Header.Set("Authorization", "Bearer "+key)
	}
	setAll(request.Header, h.fixed)
	if h.function != nil {
		changing, err := h.currentOrLast(request.Context())
		if err != nil {
			return fmt.Errorf("WithHeaderFunc: %w", err)
		}
		setAll(request.Header, changing)
	}
	request.Header.Set("Accept", "application/json")
	if request.Body != nil {
		request.Header.Set("Content-Type", "application/json")
	}
	return nil
}

func (h *headers) currentOrLast(ctx context.Context) (http.Header, error) {
	if h.last.Load() == nil {
		return h.current(ctx)
	}
	limited, cancel := context.WithTimeout(ctx, headerDelayMax)
	defer cancel()
	header, err := isolate(limited, func() (http.Header, error) { return h.current(ctx) })
	if err == nil || ctx.Err() != nil {
		return header, err
	}
	if !h.isFailing.Swap(true) {
		h.log.warn(ctx, "tenure: the function of WithHeaderFunc failed; its last headers are used", "error", err)
	}
	return *h.last.Load(), nil
}

// current lets the function outlast its request, so that a slow result serves the next one.
func (h *headers) current(ctx context.Context) (http.Header, error) {
	ctx, cancel := withDeadlineOnly(ctx, responseDelayMax)
	defer cancel()
	header, err := h.function(ctx)
	if err != nil {
		return nil, err
	}
	header = header.Clone()
	h.last.Store(&header)
	h.isFailing.Store(false)
	return header, nil
}

func setAll(target, source http.Header) {
	for name, values := range source {
		target[http.CanonicalHeaderKey(name)] = slices.Clone(values)
	}
}
