package tenure

import (
	"net/http"
	"regexp"

	"tenure.invalid/tenure/internal/wire"
)

const serverTooOld = "the server is too old for this client (upgrade the servers first)"

// requiredRoute matches the paths at which no supported server returns 404 or 405. It leaves out those with which a
// lock or a read begins, where the likely cause is a wrong URL.
var requiredRoute = regexp.MustCompile(`^(sessions/.*/(acquire|release|wait)|jobs/.*/(plan|start)|changes\?.*)$`)

// checkServerAge returns the error of an attempt, or a rejection in its place if the server is too old.
func checkServerAge(c call, response wire.Response, err error) error {
	if err == nil && lacksRequiredField(response) || err != nil && isUnknownToServer(c, detailsOf(err)) {
		return &Error{Code: "not_supported", Detail: serverTooOld}
	}
	return err
}

func lacksRequiredField(response wire.Response) bool {
	switch r := response.(type) {
	case *wire.SessionOpened:
		return r.Cursor == ""
	case *wire.Plan:
		return r.Hold == nil
	default:
		return false
	}
}

func isUnknownToServer(c call, rejection *Error) bool {
	switch rejection.status {
	case http.StatusNotFound, http.StatusMethodNotAllowed:
		return requiredRoute.MatchString(c.path)
	case http.StatusBadRequest:
		return rejection.Reason == "unknown" // The caller cannot add a field to a request.
	default:
		return false
	}
}

func isServerTooOld(err error) bool { return detailsOf(err).Detail == serverTooOld }
