package test

import (
	"cmp"
	"errors"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"pier/cmd/pier/config"
)

// TestExampleConfiguration loads deploy/pier.yaml with all its settings, including those in comments.
func TestExampleConfiguration(t *testing.T) {
	example, err := os.ReadFile(filepath.Join(moduleRoot(t), "deploy", "pier.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	active := regexp.MustCompile(`(?m)^#([a-z-]+: )`).ReplaceAllString(string(example), "$1")
	if strings.Count(active, "\n#") == strings.Count(string(example), "\n#") {
		t.Error("the example has no settings in comments")
	}
	path := filepath.Join(t.TempDir(), "pier.yaml")
	if err := os.WriteFile(path, []byte(active), 0o600); err != nil {
		t.Fatal(err)
	}
	flags := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	config.AddFlags(flags)
	if err := flags.Parse([]string{"--config", path}); err != nil {
		t.Fatal(err)
	}
	if _, err := config.Load(flags, nil); err != nil {
		t.Errorf("the example with all settings uncommented: %v", err)
	}
}

// systemd kills a process for a system call that its filter doesn't know, unless the unit names an error for it.
func TestUnitsSurviveNewSystemCalls(t *testing.T) {
	units, _ := filepath.Glob(filepath.Join(moduleRoot(t), "deploy", "systemd", "*.service"))
	if len(units) == 0 {
		t.Fatal("there are no units")
	}
	for _, path := range units {
		unit, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		has := func(key string) bool { return strings.Contains(string(unit), "\n"+key+"=") }
		if has("SystemCallFilter") && !has("SystemCallErrorNumber") {
			t.Errorf("%s has SystemCallFilter without SystemCallErrorNumber", filepath.Base(path))
		}
	}
}

// The systemd unit leaves all settings to the file.
func TestUnitOverridesNothing(t *testing.T) {
	unit, err := os.ReadFile(filepath.Join(moduleRoot(t), "deploy", "systemd", "pier.service"))
	if err != nil {
		t.Fatal(err)
	}
	if found := regexp.MustCompile(`(?m)^(Environment.*|ExecStart=.*--.* --.*)`).Find(unit); found != nil {
		t.Errorf("the unit has %s", found)
	}
}

// TestKubernetesExample loads a node's settings from deploy/kubernetes.yaml, with the variables that Kubernetes adds
// for its service, and for one called pier-lb. The pods must start in parallel and find each other before they are
// ready, because the first one can't become ready alone.
func TestKubernetesExample(t *testing.T) {
	f, err := os.Open(filepath.Join(moduleRoot(t), "deploy", "kubernetes.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	type container struct {
		Name            string
		Env             []struct{ Name, Value string }
		ImagePullPolicy string `yaml:"imagePullPolicy"`
		VolumeMounts    []struct {
			Name string
			Path string `yaml:"mountPath"`
		} `yaml:"volumeMounts"`
	}
	type object struct {
		Kind string
		Spec struct {
			ClusterIP                string `yaml:"clusterIP"`
			PublishNotReadyAddresses bool   `yaml:"publishNotReadyAddresses"`
			ServiceName              string `yaml:"serviceName"`
			PodManagementPolicy      string `yaml:"podManagementPolicy"`
			Template                 struct {
				Spec struct{ Containers []container }
			}
		}
		Metadata struct{ Name string }
	}
	found := make(map[string]object)
	for d := yaml.NewDecoder(f); ; {
		var o object
		if err := d.Decode(&o); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		found[o.Kind+"/"+o.Metadata.Name] = o
	}
	pods := found["StatefulSet/pier"].Spec
	if names := found["Service/"+pods.ServiceName].Spec; pods.PodManagementPolicy != "Parallel" ||
		names.ClusterIP != "None" || !names.PublishNotReadyAddresses {
		t.Errorf("the pods wait for the first one to be ready (%+v, %+v)", pods, names)
	}
	for _, c := range pods.Template.Spec.Containers {
		if c.ImagePullPolicy != "IfNotPresent" {
			t.Errorf("without another registry, the container %s doesn't start again", c.Name)
		}
	}
	env := []string{"PIER_LISTEN=0.0.0.0:5000", "PIER_OPEN=true", // from the image
		"PIER_SERVICE_HOST=10.96.0.7", "PIER_SERVICE_PORT=5000", "PIER_SERVICE_PORT_REGISTRY=5000",
		"PIER_PORT=tcp://10.96.0.7:5000", "PIER_PORT_5000_TCP_ADDR=10.96.0.7",
		"PIER_LB_SERVICE_HOST=10.96.0.8", "PIER_LB_PORT=tcp://10.96.0.8:443"}
	mounts := map[string]string{}
	for _, c := range pods.Template.Spec.Containers {
		for _, m := range c.VolumeMounts {
			mounts[m.Name] = m.Path
		}
		for _, e := range c.Env {
			env = append(env, e.Name+"="+strings.ReplaceAll(cmp.Or(e.Value, "pier-0"), "$(PIER_NAME)", "pier-0"))
		}
	}
	flags := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	config.AddFlags(flags)
	cfg, err := config.Load(flags, env)
	if err != nil || cfg.BootstrapExpect != 3 || !cfg.StartsClosed() || !slices.Contains(cfg.Join, cfg.ClusterAdvertise) {
		t.Errorf("the settings are %+v: %v", cfg, err)
	}
	if cfg.InitialSecretFile != mounts["secret"]+"/cluster.secret" {
		t.Errorf("the nodes read their secret from %q, and the volumes are at %v", cfg.InitialSecretFile, mounts)
	}
}
