"""Recipes for Meridian. Copy this directory, and delete the recipes that you do not need."""
