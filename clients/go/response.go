package tenure

import (
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"tenure.invalid/tenure/internal/wire"
)

// A failure is an attempt about which Tenure has not decided: it has no response, 503, 504, or the response of
// another service. All other errors of an attempt are rejections, with an *Error.
type failure struct {
	cause         error
	mayHaveEffect bool // the request may be executed, now or later
}

func (f *failure) Error() string { return f.cause.Error() }

func (f *failure) Unwrap() error { return f.cause }

var (
	errNoResponse = errors.New("no response in time from the server")
	errMoved      = errors.New("the client has given up this connection, because another request to the server has failed")
)

const certificateRefused = "the server has probably refused the client certificate; check that TENURE_CERT " +
	"(or WithTLS) is set, has not expired, and is from a CA that the server trusts"

// certificateAlert matches text, because crypto/tls does not export the type of an alert that it has received.
var certificateAlert = regexp.MustCompile(`remote error: tls: [a-z ]*(certificate|error decrypting)`)

// rawResponse may or may not be from Tenure.
type rawResponse struct {
	status   int
	location string
	body     []byte
}

// decode fills in the response of a success, or returns a rejection or a failure.
func (r rawResponse) decode(response wire.Response) error {
	if r.status == http.StatusOK || r.status == http.StatusCreated {
		if json.Unmarshal(r.body, response) == nil && response.IsComplete() {
			return nil
		}
		reflect.ValueOf(response).Elem().SetZero() // The next attempt must not inherit its fields.
	}
	var problem wire.Problem
	if json.Unmarshal(r.body, &problem) == nil && problem.Type == wire.ProblemTypePrefix+problem.Code {
		return errorOfProblem(&problem)
	}
	detail := fmt.Sprintf("a proxy or another service has responded in place of Tenure, with status %d", r.status)
	if r.location != "" {
		detail += ", Location: " + r.location
	}
	detail += "; check the URL, and that the server is running"
	// A proxy can send any status after it has passed on the request.
	return &failure{cause: &Error{Code: fmt.Sprint("http_", r.status), Detail: detail}, mayHaveEffect: true}
}

func errorOfProblem(problem *wire.Problem) error {
	switch rejection := newRejection(problem); problem.Status {
	case http.StatusServiceUnavailable:
		return &failure{cause: rejection}
	case http.StatusGatewayTimeout:
		return &failure{cause: rejection, mayHaveEffect: true}
	case http.StatusUnauthorized, http.StatusForbidden:
		return fmt.Errorf("status %d: %w", problem.Status, rejection)
	default:
		return rejection
	}
}

func isFailure(err error) bool { return errors.As(err, new(*failure)) }

// isOutage is false for an entry that has only taken longer than the others of its batch.
func isOutage(err error) bool { return isFailure(err) && detailsOf(err).Reason != "slow" }

func isConnectFailure(err error) bool {
	var operation *net.OpError
	return errors.As(err, &operation) && operation.Op == "dial"
}

func mayHaveEffect(err error) bool {
	var f *failure
	return errors.As(err, &f) && f.mayHaveEffect || codeOf(err) == "bug"
}

func isRateLimit(err error) bool { return detailsOf(err).limit == "requests_per_second" }

func isOverload(err error) bool { return detailsOf(err).Reason == "overloaded" }

func isTemporary(err error) bool { return isFailure(err) || isRateLimit(err) }

// isTemporaryForRelease is true more often, because the session would keep a lock whose release was given up.
func isTemporaryForRelease(err error) bool {
	return isFailure(err) || slices.Contains([]string{"unauthenticated", "limit", "bug"}, codeOf(err))
}

// isKeyUnknown includes the 429 that replaces 401 after many wrong keys from one address.
func isKeyUnknown(err error) bool {
	return codeOf(err) == "unauthenticated" || detailsOf(err).limit == "auth_failures"
}

func isKeyRefused(err error) bool { return isKeyUnknown(err) || codeOf(err) == "forbidden" }

func isSessionUnknown(err error) bool {
	return codeOf(err) == "session_ended" && detailsOf(err).Reason == "unknown"
}

func isUntrusted(err error) bool { return errors.As(err, new(*tls.CertificateVerificationError)) }

func isCertificateAlert(err error) bool { return certificateAlert.MatchString(err.Error()) }

// isOtherService is false for the statuses of a proxy whose server is down.
func isOtherService(err error) bool {
	status, isForeign := strings.CutPrefix(codeOf(err), "http_")
	return isForeign && !slices.Contains([]string{"502", "503", "504"}, status)
}
