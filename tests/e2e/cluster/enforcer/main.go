// Enforces NetworkPolicies on one node with the firewall of kube-router, or removes that firewall's rules.
//
// kube-router's own program also has a router and a proxy, whose libraries take minutes to build.
package main

import (
	"log"
	"os"
	"sync"

	"github.com/cloudnativelabs/kube-router/v2/pkg/controllers/netpol"
	"github.com/cloudnativelabs/kube-router/v2/pkg/healthcheck"
	"github.com/cloudnativelabs/kube-router/v2/pkg/options"
	"github.com/cloudnativelabs/kube-router/v2/pkg/svcip"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/clientcmd"
)

// The objects that the firewall watches.
type watches struct{ pods, namespaces, policies cache.SharedIndexInformer }

func (w watches) Pods() cache.SharedIndexInformer            { return w.pods }
func (w watches) Namespaces() cache.SharedIndexInformer      { return w.namespaces }
func (w watches) NetworkPolicies() cache.SharedIndexInformer { return w.policies }

func main() {
	switch {
	case len(os.Args) == 5 && os.Args[1] == "run":
		log.Fatal(run(os.Args[2], os.Args[3], os.Args[4]))
	case len(os.Args) == 2 && os.Args[1] == "clean":
		firewall := netpol.NetworkPolicyControllerIptables{NetworkPolicyControllerBase: &netpol.NetworkPolicyControllerBase{}}
		firewall.Cleanup()
	default:
		log.Fatal("usage: enforcer run KUBECONFIG NODE SERVICE-NETWORK | enforcer clean")
	}
}

// run returns only if the firewall cannot start.
func run(kubeconfig, node, services string) error {
	rest, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
	if err != nil {
		return err
	}
	client, err := kubernetes.NewForConfig(rest)
	if err != nil {
		return err
	}
	factory := informers.NewSharedInformerFactory(client, 0)
	watched := watches{
		pods:       factory.Core().V1().Pods().Informer(),
		namespaces: factory.Core().V1().Namespaces().Informer(),
		policies:   factory.Networking().V1().NetworkPolicies().Informer(),
	}
	factory.Start(wait.NeverStop)
	factory.WaitForCacheSync(wait.NeverStop)

	config := options.NewKubeRouterConfig()
	config.HostnameOverride, config.EnableIPv4 = node, true
	ranges, err := svcip.NewValidator(svcip.Config{ClusterIPCIDRs: []string{services}, EnableIPv4: true})
	if err != nil {
		return err
	}
	tables, sets, err := netpol.NewIPTablesHandlers(config)
	if err != nil {
		return err
	}
	firewall, err := netpol.NewNetworkPolicyController(client, config, watched, &sync.Mutex{}, nil, tables, sets, ranges, nil)
	if err != nil {
		return err
	}

	// The firewall blocks until its heartbeats are read.
	heartbeats := make(chan *healthcheck.ControllerHeartbeat)
	var running sync.WaitGroup
	running.Add(1)
	go firewall.Run(heartbeats, wait.NeverStop, &running)
	for {
		<-heartbeats
	}
}
