// Package kubeletcredentials implements `pier kubelet-credentials`, which is a credential provider for the kubelet.
package kubeletcredentials

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
)

const (
	kubeletAPI = "credentialprovider.kubelet.k8s.io/v1"
	// robotAnnotation is the annotation with which a Kubernetes service account chooses the robot to log in as.
	robotAnnotation = "pier-robot"
	// maxKubeletRequest is the maximum size of the kubelet's request in bytes.
	maxKubeletRequest = 1 << 20
)

// kubeletRequest mirrors CredentialProviderRequest in k8s.io/kubelet. That module is too large to import for just two
// structs.
type kubeletRequest struct {
	APIVersion  string            `json:"apiVersion"`
	Kind        string            `json:"kind"`
	Image       string            `json:"image"`
	Token       string            `json:"serviceAccountToken"`
	Annotations map[string]string `json:"serviceAccountAnnotations"`
}

// kubeletResponse mirrors CredentialProviderResponse in k8s.io/kubelet.
type kubeletResponse struct {
	APIVersion    string                        `json:"apiVersion"`
	Kind          string                        `json:"kind"`
	CacheKeyType  string                        `json:"cacheKeyType"`
	CacheDuration string                        `json:"cacheDuration"`
	Auth          map[string]kubeletCredentials `json:"auth,omitempty"` // The keys are registry hosts.
}

type kubeletCredentials struct {
	Username string `json:"username"`
	Password string `json:"password"`
}

// New returns the `pier kubelet-credentials` command.
func New() *cobra.Command {
	return &cobra.Command{
		Use:   "kubelet-credentials",
		Short: "Let a kubelet pull with its pod's service account token",
		Long: "The kubelet runs this command as a credential provider. It reads a request from standard input, and\n" +
			"responds with the pod's token as the password. The user name is the service account's annotation\n" +
			robotAnnotation + ", or else its namespace. The command makes no network requests.",
		Example: "  pier kubelet-credentials < request.json",
		Args:    cobra.NoArgs,
		RunE:    runKubeletCredentials,
	}
}

func runKubeletCredentials(cmd *cobra.Command, _ []string) error {
	var request kubeletRequest
	input := io.LimitReader(cmd.InOrStdin(), maxKubeletRequest)
	if err := json.NewDecoder(input).Decode(&request); err != nil {
		return fmt.Errorf("read the kubelet's request: %w", err)
	}

	response, err := request.response()
	if err != nil {
		return err
	}

	return json.NewEncoder(cmd.OutOrStdout()).Encode(response)
}

// response returns the credentials for the requested image: a robot's name, with the pod's token as the password.
func (r kubeletRequest) response() (kubeletResponse, error) {
	if r.APIVersion != kubeletAPI || r.Kind != "CredentialProviderRequest" || r.Image == "" {
		return kubeletResponse{}, errors.New(
			"want a CredentialProviderRequest with an image; set the provider's apiVersion to " + kubeletAPI)
	}

	response := kubeletResponse{
		APIVersion:   kubeletAPI,
		Kind:         "CredentialProviderResponse",
		CacheKeyType: "Registry",
		// The kubelet must not cache the credentials, because the pod's token expires.
		CacheDuration: "0s",
	}

	// A pod without a service account, such as a static pod, gets no credentials.
	if r.Token == "" {
		return response, nil
	}

	robot := cmp.Or(r.Annotations[robotAnnotation], namespaceOf(r.Token))
	if robot == "" {
		return kubeletResponse{}, errors.New(
			"the pod's token names no namespace; give the service account the annotation " + robotAnnotation)
	}

	registry, _, _ := strings.Cut(r.Image, "/")
	response.Auth = map[string]kubeletCredentials{registry: {Username: robot, Password: r.Token}}
	return response, nil
}

// namespaceOf returns the namespace in a service account token, or "" for any other token. It doesn't verify the
// token's signature, because the registry does that when the kubelet logs in.
func namespaceOf(token string) string {
	account, ok := strings.CutPrefix(client.SubjectOf(token), "system:serviceaccount:")
	if !ok {
		return ""
	}

	namespace, _, _ := strings.Cut(account, ":")
	return namespace
}
