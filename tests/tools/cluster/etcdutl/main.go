// Command etcdutl has the snapshot commands of etcd 3.6's tool of that name.
package main

import (
	"github.com/spf13/cobra"
	"go.etcd.io/etcd/etcdutl/v3/etcdutl"
)

func main() {
	root := &cobra.Command{Use: "etcdutl"}
	root.AddCommand(etcdutl.NewSnapshotCommand())
	cobra.CheckErr(root.Execute())
}
