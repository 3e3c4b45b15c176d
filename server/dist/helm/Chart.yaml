apiVersion: v2
name: meridian
description: The nodes of one region of Meridian, a multi-master key-value store
version: 0.3.0
appVersion: 0.3.0
