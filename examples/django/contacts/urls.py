from django.urls import path

from . import views

urlpatterns = [
    path("", views.index),
    path("contacts", views.subscribe),
    path("imports", views.start_import),
    path("exports", views.start_export),
    path("exports/<id>", views.show_export),
]
