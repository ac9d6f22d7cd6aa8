.PHONY: help kind-up kind-down minikube-up minikube-down

help:
	@echo "make kind-up      build Milena and run the examples on a kind cluster named milena"
	@echo "make kind-down    delete that cluster, its data, its images and the compiled crates"
	@echo "For minikube, use minikube-up and minikube-down. PROFILE=release builds optimized images."

kind-up kind-down minikube-up minikube-down:
	@hack/local-cluster $(subst -, ,$@)
