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
	"path/filepath"
	"time"

	"pier/internal/cafile"
	"pier/internal/textfile"
)

// ServiceAccountDir is where Kubernetes mounts the token and the CA of a pod's service account.
const ServiceAccountDir = "/var/run/secrets/kubernetes.io/serviceaccount"

const (
	pageTimeout = time.Minute
	maxPages    = 10_000
)

// resources lists the API paths of the Kubernetes objects that refer to images. These objects name both the images that
// are running now and the images that a rollback or a scheduled job would need.
var resources = []string{
	"/api/v1/pods", "/apis/apps/v1/replicasets", "/apis/apps/v1/controllerrevisions",
	"/apis/batch/v1/cronjobs", "/apis/batch/v1/jobs",
}

// Cluster holds the settings that a pod needs to reach the API server of its Kubernetes cluster.
type Cluster struct {
	// Host and Port are the values of KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT.
	Host, Port string
	// AccountDir holds the service account's token and CA certificate. It is normally ServiceAccountDir.
	AccountDir string
}

// Read returns the images that the workloads in all namespaces refer to. It fails outside a Kubernetes pod, and if it
// can't list all Pods, ReplicaSets, ControllerRevisions, CronJobs and Jobs.
func (c Cluster) Read(ctx context.Context) (List, error) {
	if c.Host == "" || c.Port == "" {
		return List{}, errors.New("not running in a Kubernetes pod: " +
			"KUBERNETES_SERVICE_HOST or KUBERNETES_SERVICE_PORT is not set")
	}

	ca, caErr := cafile.ReadCA(filepath.Join(c.AccountDir, "ca.crt"))
	token, tokenErr := textfile.ReadSecret(filepath.Join(c.AccountDir, "token"))
	if err := errors.Join(caErr, tokenErr); err != nil {
		return List{}, fmt.Errorf("the pod needs the token of a service account: %w", err)
	}

	roots := x509.NewCertPool()
	_ = cafile.AddTo(roots, ca) // ReadCA has checked the certificates.
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}
	defer transport.CloseIdleConnections()

	server := apiServer{
		client: &http.Client{Transport: transport, Timeout: pageTimeout},
		url:    "https://" + net.JoinHostPort(c.Host, c.Port),
		token:  token,
	}

	images := newList()
	for _, path := range resources {
		if err := server.list(ctx, path, images); err != nil {
			return List{}, fmt.Errorf("list %s: %w", path, err)
		}
	}

	return images, nil
}

// apiServer is a minimal client for the Kubernetes API.
type apiServer struct {
	client     *http.Client
	url, token string
}

// list reads all pages of the resource at path, and adds the images that they mention to images.
func (s apiServer) list(ctx context.Context, path string, images List) error {
	continueToken := ""
	for range maxPages {
		next, err := s.page(ctx, path, continueToken, images)
		if err != nil {
			return err
		}
		if next == "" {
			return nil
		}

		continueToken = next
	}

	return fmt.Errorf("the API server returned more than %d pages", maxPages)
}

// page reads one page of a resource into images. It returns the continue token of the next page, or "" after the last.
func (s apiServer) page(ctx context.Context, path, continueToken string, images List) (next string, err error) {
	query := url.Values{"limit": {"500"}, "continue": {continueToken}}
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
		return images.readJSON("the response", resp.Body)
	case http.StatusForbidden:
		return "", errors.New("the service account needs a ClusterRole that allows it to list this resource")
	default:
		return "", fmt.Errorf("the API server responded with %s", resp.Status)
	}
}
