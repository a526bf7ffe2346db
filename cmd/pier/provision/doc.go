// Package provision implements `pier init`, which turns a machine into a node. Start reading at Run.
//
// Run first makes a plan, which checks the settings, the ports and the invite without changing anything. It then writes
// the configuration file, prepares the data directory, sets up keepalived for a virtual IP address, starts the service,
// and adds the first administrator. Each step looks at what is already there, so running the command again continues
// after a failure.
//
// An invite is redeemed before the node's first start. An invited node therefore never forms a cluster of its own, and
// a cache node never votes or receives replicas.
package provision
