package config

import (
	"os"
	"time"
)

// Default returns the default settings, which run a single node that listens only on the loopback interface.
func Default() Config {
	name, err := os.Hostname()
	if err != nil || name == "" {
		name = "pier"
	}

	return Config{
		Name:          name,
		DataDir:       "./data",
		Listen:        "127.0.0.1:5000",
		ClusterListen: "127.0.0.1:7000",
		Voter:         true,
		MaxVoters:     7,
		RaftTimeout:   time.Second,
		RepairDelay:   15 * time.Minute,
		DiskReserve:   Reserve{Share: 0.05},
		UploadTTL:     24 * time.Hour,
		LogFormat:     "text",
		LogLevel:      "info",
		AccessLog:     true,
		UI:            true,
		ControlSocket: true,
		Access:        Access{ACMEDirectory: LetsEncrypt, TokenTTL: 5 * time.Minute},

		ShutdownDelay:   5 * time.Second,
		ShutdownTimeout: 5 * time.Minute,
	}
}
