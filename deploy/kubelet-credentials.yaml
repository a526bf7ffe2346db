# Lets a kubelet (1.34 or later) pull from Pier with the service account token of each pod. See docs/guides/clients.md.
# Give this file to the kubelet with --image-credential-provider-config. Put the program pier in the directory of
# --image-credential-provider-bin-dir.
apiVersion: kubelet.config.k8s.io/v1
kind: CredentialProviderConfig
providers:
  - name: pier
    apiVersion: credentialprovider.kubelet.k8s.io/v1
    args: [kubelet-credentials]
    # List only Pier's names. Each registry in this list receives the tokens.
    matchImages: ["registry.lan:5000"]
    defaultCacheDuration: 0s
    tokenAttributes:
      serviceAccountTokenAudience: registry.lan
      cacheType: Token
      requireServiceAccount: true
      optionalServiceAccountAnnotationKeys: [pier-robot]
