// Command netpol enforces NetworkPolicies on one host with kube-network-policies. Unlike that
// project's own command it takes a kubeconfig, so it can run outside a pod.
package main

import (
	"context"
	"flag"
	"log"

	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
	"sigs.k8s.io/kube-network-policies/pkg/networkpolicy"
)

func main() {
	kubeconfig := flag.String("kubeconfig", "", "the kubeconfig file")
	queue := flag.Int("queue", 100, "the netfilter queue that receives new connections")
	flag.Parse()
	log.Fatal(run(context.Background(), *kubeconfig, *queue))
}

func run(ctx context.Context, kubeconfig string, queue int) error {
	config, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
	if err != nil {
		return err
	}
	config.ContentType = "application/vnd.kubernetes.protobuf"
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		return err
	}
	factory := informers.NewSharedInformerFactory(client, 0)
	core := factory.Core().V1()
	controller, err := networkpolicy.NewController(
		client, factory.Networking().V1().NetworkPolicies(), core.Namespaces(), core.Pods(),
		nil, nil, nil, nil,
		// The host's init script fills the queue. No pod runs on a node of this name, which keeps
		// the controller from adding its own rules for each pod. NRI stays on although the hosts
		// have none: without it, v0.8.0 panics on a packet from an unknown address.
		networkpolicy.Config{QueueID: queue, NodeName: "none"},
	)
	if err != nil {
		return err
	}
	factory.Start(ctx.Done())
	return controller.Run(ctx)
}
