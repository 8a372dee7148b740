package tenure_test

import (
	"errors"

	"tenure.invalid/tenure"
)

func detailsOf(err error) *tenure.Error {
	details := &tenure.Error{}
	errors.As(err, &details)
	return details
}

func codeOf(err error) string { return detailsOf(err).Code }
