"""The files of a release. These cases use the network of the machine, and no site."""
