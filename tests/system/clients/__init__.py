"""The examples of docs/develop/connecting.md, built and run as printed."""
