package tenure

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
)

// credentials are the key and the certificates. Their files are read again, and one that is not valid at that moment
// keeps its last value.
type credentials struct {
	keyFile, caFile, certFile, certKeyFile string
	ownTLS                                 *tls.Config
	current                                atomic.Pointer[identity]
	roots                                  atomic.Pointer[x509.CertPool]
}

// identity is what the server knows the client by.
type identity struct {
	key         string
	certificate tls.Certificate
}

func readCredentials(s *settings) (*credentials, error) {
	c, first := &credentials{ownTLS: s.tls}, &identity{key: s.key}
	c.current.Store(first)
	var err error
	switch {
	case control.MatchString(s.key):
		return nil, errors.New("the API key (TENURE_API_KEY or WithAPIKey) must be one line without control characters")
	case s.key == "" && s.keyFile != "":
		c.keyFile = s.keyFile
		if first.key, err = readKey(c.keyFile); err != nil {
			return nil, fmt.Errorf("TENURE_API_KEY_FILE or WithAPIKeyFile must be a file with a key: %w", err)
		}
	case s.key == "" && !slices.ContainsFunc(s.addresses, s.mayLeaveMachine):
		c.keyFile = localKeyFile()
		first.key, _ = readKey(c.keyFile) // Without a key, the server reports the error.
	}
	if s.tls != nil {
		return c, nil
	}
	c.caFile = pathVariable("TENURE_CA")
	if err := c.reloadRoots(); err != nil {
		return nil, fmt.Errorf("TENURE_CA must be a file with certificates in PEM: %w", err)
	}
	c.certFile, c.certKeyFile = pathVariable("TENURE_CERT"), pathVariable("TENURE_KEY")
	if first.certificate, err = c.readCertificate(); err != nil {
		return nil, fmt.Errorf("TENURE_CERT and TENURE_KEY must be a pair of PEM files: %w", err)
	}
	return c, nil
}

// localKeyFile is that of a server which this user has started, or empty. The default never depends on the working
// directory.
func localKeyFile() string {
	if data := pathVariable("TENURE_DATA"); data != "" {
		return filepath.Join(data, "api-key")
	}
	for _, state := range []string{os.Getenv("XDG_STATE_HOME"), filepath.Join(homeDirectory(), ".local", "state")} {
		if filepath.IsAbs(state) {
			return filepath.Join(state, "tenure", "api-key")
		}
	}
	return ""
}

func (c *credentials) hasIdentityFiles() bool { return c.keyFile != "" || c.certFile != "" }

func (c *credentials) hasCertificate() bool {
	return c.certFile != "" || c.ownTLS != nil && (len(c.ownTLS.Certificates) > 0 || c.ownTLS.GetClientCertificate != nil)
}

// reload reads the key and the client certificate again.
func (c *credentials) reload() *identity {
	next := *c.reloadCertificate()
	if key, err := readKey(c.keyFile); err == nil {
		next.key = key
	}
	c.current.Store(&next)
	return &next
}

// reloadCertificate keeps a key that works, because nothing shows that a key file is half written.
func (c *credentials) reloadCertificate() *identity {
	last := c.current.Load()
	certificate, err := c.readCertificate()
	if err != nil {
		return last
	}
	next := &identity{key: last.key, certificate: certificate}
	c.current.CompareAndSwap(last, next)
	return next
}

// tlsConfig is for a new pool. A certificate of a new CA causes a move, and so leads here.
func (c *credentials) tlsConfig() *tls.Config {
	if c.ownTLS != nil {
		config := c.ownTLS.Clone()
		config.NextProtos = nil // net/http offers what it supports.
		return config
	}
	_ = c.reloadRoots() // The last ones stay.
	return &tls.Config{
		RootCAs: c.roots.Load(),
		GetClientCertificate: func(request *tls.CertificateRequestInfo) (*tls.Certificate, error) {
			certificate := &c.reloadCertificate().certificate
			if request.SupportsCertificate(certificate) != nil {
				return &tls.Certificate{}, nil
			}
			return certificate, nil
		},
	}
}

func (c *credentials) reloadRoots() error {
	if c.caFile == "" {
		return nil
	}
	content, err := os.ReadFile(c.caFile)
	if err != nil {
		return withoutPath(err)
	}
	roots := x509.NewCertPool()
	isCut := bytes.Count(content, []byte("-----BEGIN")) != bytes.Count(content, []byte("-----END"))
	if isCut || !roots.AppendCertsFromPEM(content) {
		return errors.New("the file contains no certificate, or an incomplete one")
	}
	c.roots.Store(roots)
	return nil
}

func (c *credentials) readCertificate() (tls.Certificate, error) {
	if c.certFile == "" && c.certKeyFile == "" {
		return tls.Certificate{}, nil
	}
	certificate, err := tls.LoadX509KeyPair(c.certFile, c.certKeyFile)
	return certificate, withoutPath(err)
}

func (i *identity) hasCertificateOf(other *identity) bool {
	return slices.EqualFunc(i.certificate.Certificate, other.certificate.Certificate, bytes.Equal)
}

// readKey returns the first line that is not empty.
func readKey(path string) (string, error) {
	content, err := os.ReadFile(path)
	if err != nil {
		return "", withoutPath(err)
	}
	line, _, _ := strings.Cut(strings.TrimSpace(strings.TrimPrefix(string(content), "\uFEFF")), "\n")
	key := strings.TrimSpace(line)
	if key == "" || control.MatchString(key) {
		return "", errors.New("the file is empty, or its first line contains a control character")
	}
	return key, nil
}

// withoutPath returns the cause of a file's error. The path can be a key in the wrong variable.
func withoutPath(err error) error {
	var pathErr *fs.PathError
	if errors.As(err, &pathErr) {
		return pathErr.Err
	}
	return err
}
