package workloads

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// ServiceAccountDir is where Kubernetes mounts the token and the CA of a pod's service account.
const ServiceAccountDir = "/var/run/secrets/kubernetes.io/serviceaccount"

const (
	pageTime = time.Minute
	maxPages = 10_000
)

// resources are the objects that name images. Those images run now, after a rollback, or at a later time.
var resources = []string{
	"/api/v1/pods", "/apis/apps/v1/replicasets", "/apis/apps/v1/controllerrevisions", "/apis/batch/v1/cronjobs",
}

// Cluster is the API server of a Kubernetes cluster.
type Cluster struct {
	Host, Port string // from KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT
	AccountDir string // see ServiceAccountDir
}

// Read returns the images of all namespaces.
func (c Cluster) Read(ctx context.Context) (Images, error) {
	if c.Host == "" || c.Port == "" {
		return nil, errors.New("this is no pod of Kubernetes: KUBERNETES_SERVICE_HOST or its port is not set")
	}
	ca, caErr := os.ReadFile(filepath.Join(c.AccountDir, "ca.crt"))
	token, err := os.ReadFile(filepath.Join(c.AccountDir, "token"))
	if err = errors.Join(caErr, err); err != nil {
		return nil, fmt.Errorf("the pod needs the token of a service account: %w", err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca) // without a certificate, the request fails
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}
	defer transport.CloseIdleConnections()
	server := apiServer{
		client: &http.Client{Transport: transport, Timeout: pageTime},
		url:    "https://" + net.JoinHostPort(c.Host, c.Port), token: strings.TrimSpace(string(token)),
	}
	all := Images{}
	for _, path := range resources {
		if err := server.list(ctx, path, all); err != nil {
			return nil, fmt.Errorf("list %s: %w", path, err)
		}
	}
	return all, nil
}

type apiServer struct {
	client     *http.Client
	url, token string
}

func (s apiServer) list(ctx context.Context, path string, into Images) (err error) {
	next := ""
	for range maxPages {
		if next, err = s.page(ctx, path, next, into); err != nil || next == "" {
			return err
		}
	}
	return fmt.Errorf("there are more than %d pages", maxPages)
}

func (s apiServer) page(ctx context.Context, path, from string, into Images) (next string, err error) {
	query := url.Values{"limit": {"500"}, "continue": {from}}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, s.url+path+"?"+query.Encode(), nil)
	if err != nil {
		return "", err
	}
	req.Header.Set("Authorization", "Bearer "+s.token)
	req.Header.Set("Accept", "application/json")
	resp, err := s.client.Do(req)
	if err != nil {
		return "", err
	}
	defer func() { _ = resp.Body.Close() }()
	switch resp.StatusCode {
	case http.StatusOK:
		return into.readJSON(resp.Body)
	case http.StatusForbidden:
		return "", errors.New("the service account needs a ClusterRole with the verb list on this resource")
	}
	return "", fmt.Errorf("the API server answers %s", resp.Status)
}
