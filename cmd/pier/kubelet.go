package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/golang-jwt/jwt/v5"
	"github.com/spf13/cobra"
)

const (
	kubeletAPI = "credentialprovider.kubelet.k8s.io/v1"
	// robotAnnotation is the annotation of a service account that names its robot.
	robotAnnotation   = "pier-robot"
	maxKubeletRequest = 1 << 20
)

// kubeletRequest and kubeletResponse are CredentialProviderRequest and CredentialProviderResponse of k8s.io/kubelet.
// That module is too large a dependency for two structs.
type kubeletRequest struct {
	APIVersion  string            `json:"apiVersion"`
	Kind        string            `json:"kind"`
	Image       string            `json:"image"`
	Token       string            `json:"serviceAccountToken"`
	Annotations map[string]string `json:"serviceAccountAnnotations"`
}

type kubeletResponse struct {
	APIVersion    string                        `json:"apiVersion"`
	Kind          string                        `json:"kind"`
	CacheKeyType  string                        `json:"cacheKeyType"`
	CacheDuration string                        `json:"cacheDuration"`
	Auth          map[string]kubeletCredentials `json:"auth,omitempty"` // by registry
}

type kubeletCredentials struct {
	Username string `json:"username"`
	Password string `json:"password"`
}

func newKubeletCredentials() *cobra.Command {
	return &cobra.Command{
		Use: "kubelet-credentials", Short: "Let a kubelet pull with its pod's service account token", Args: cobra.NoArgs,
		Long: "The kubelet runs this command as a credential provider. It reads a request from standard input, and\n" +
			"answers with the pod's token as the password. The user name is the service account's annotation\n" +
			robotAnnotation + ", or else its namespace. The command uses no network.",
		Example: "  pier kubelet-credentials < request.json",
		RunE: func(cmd *cobra.Command, _ []string) error {
			var in kubeletRequest
			if err := json.NewDecoder(io.LimitReader(cmd.InOrStdin(), maxKubeletRequest)).Decode(&in); err != nil {
				return fmt.Errorf("read the kubelet's request: %w", err)
			}
			out, err := in.response()
			if err != nil {
				return err
			}
			return json.NewEncoder(cmd.OutOrStdout()).Encode(out)
		},
	}
}

func (in kubeletRequest) response() (kubeletResponse, error) {
	// The kubelet must not cache the answer, since the password is a token that expires.
	out := kubeletResponse{
		APIVersion: kubeletAPI, Kind: "CredentialProviderResponse", CacheKeyType: "Registry", CacheDuration: "0s",
	}
	if in.APIVersion != kubeletAPI || in.Kind != "CredentialProviderRequest" || in.Image == "" {
		return out, errors.New("want a CredentialProviderRequest with an image; set the provider's apiVersion to " +
			kubeletAPI)
	}
	if in.Token == "" { // a pod without a service account, such as a static pod
		return out, nil
	}
	robot := cmp.Or(in.Annotations[robotAnnotation], namespaceOf(in.Token))
	if robot == "" {
		return out, errors.New("the token names no namespace; give the service account the annotation " + robotAnnotation)
	}
	registry, _, _ := strings.Cut(in.Image, "/")
	out.Auth = map[string]kubeletCredentials{registry: {Username: robot, Password: in.Token}}
	return out, nil
}

// namespaceOf returns the namespace of a service account token, or "". It doesn't verify the token: the registry does.
func namespaceOf(token string) string {
	var claims jwt.RegisteredClaims
	_, _, err := jwt.NewParser().ParseUnverified(token, &claims)
	account, ok := strings.CutPrefix(claims.Subject, "system:serviceaccount:")
	if err != nil || !ok {
		return ""
	}
	namespace, _, _ := strings.Cut(account, ":")
	return namespace
}
